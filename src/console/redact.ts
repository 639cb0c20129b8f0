/** Hides what a user's role may not see. Pure. */
import { valueAt, withValue } from "./edit.ts";
import { type ConsoleUser, hasRole } from "./roles.ts";

const envPath = ["TaskTemplate", "ContainerSpec", "Env"];

/** Returns a copy without the values of environment variables and the passwords in mount options. */
export function withoutValues(value: unknown, key = ""): unknown {
  if (Array.isArray(value)) {
    return value.map((item) =>
      key === "Env" && typeof item === "string" ? item.replace(/=.*/s, "=…") : withoutValues(item),
    );
  }
  // A password may contain commas, so everything after it is hidden too.
  if (key === "o" && typeof value === "string") return value.replace(/\b(pass\w*|secret)=.*/s, "$1=…");
  if (typeof value !== "object" || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, withoutValues(item, name)]));
}

/** Redacts a service, and marks the variables to which a rollback would give another value. */
export function redactService(service: unknown): unknown {
  const envOf = (spec: string): string[] => [valueAt(service, [spec, ...envPath]) ?? []].flat().map(String);
  const current = new Set(envOf("Spec"));
  const names = new Set([...current].map((entry) => entry.split("=")[0]));
  const previous = envOf("PreviousSpec").map((entry) =>
    entry.replace(/=.*/s, current.has(entry) || !names.has(entry.split("=")[0]) ? "=…" : "=… (another value)"),
  );
  const redacted = withoutValues(service);
  return previous.length === 0 ? redacted : withValue(redacted, ["PreviousSpec", ...envPath], previous);
}

/** The engine appends a container's output to the reason of a failure, which appears in tasks, findings and events. */
const quotedOutput = /\b(last log lines|health check (?:failed|exited with \d+)): ".*/s;

/** Returns the `JSON.stringify` replacer for everything that is sent to this user. */
export function replacerFor(user: ConsoleUser | undefined) {
  if (!user || hasRole(user, "logs")) return undefined;
  return (_key: string, value: unknown) =>
    typeof value === "string" ? value.replace(quotedOutput, "$1: hidden from viewers") : value;
}
