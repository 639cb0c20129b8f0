/** Hides the parts of a service that only admins may see. Pure. */
import { valueAt, withValue } from "./edit.ts";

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
