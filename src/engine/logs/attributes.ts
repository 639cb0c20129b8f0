/** The container attributes attached to log lines: `--log-opt labels`, `env`, `tag` and their `-regex` forms. */
import { invalid } from "../../base/errors.ts";
import { safeRegExp } from "../../base/safe-regexp.ts";
import type { HostConfig } from "../request-schemas.ts";
import { forwardingDriver } from "./drivers.ts";
import type { LogFacts } from "./forward/types.ts";
import { expandTag, verifyTag } from "./tag.ts";

/** The fields of a container's record that attributes are derived from. */
export interface LogSubject {
  readonly id: string;
  readonly name: string;
  readonly imageId: string;
  readonly created?: string;
  readonly path?: string;
  readonly args?: readonly string[];
  readonly config: { readonly Image: string; readonly Env: readonly string[]; readonly Labels: Record<string, string> };
}

const splitList = (list: string | undefined): string[] => (list ?? "").split(",").filter(Boolean);

function pattern(source: string | undefined): RegExp | undefined {
  if (!source) return undefined;
  try {
    return safeRegExp(source);
  } catch {
    throw invalid(`invalid log opt regular expression: ${source}`);
  }
}

/** Rejects an invalid regular expression or tag template. */
export function verifyLogAttributes(options: Readonly<Record<string, string>>): void {
  pattern(options["labels-regex"]);
  pattern(options["env-regex"]);
  verifyTag(options.tag ?? "");
}

/** The labels and environment variables that the options select. */
function chosen(options: Readonly<Record<string, string>>, subject: LogSubject): Map<string, string> {
  const found = new Map<string, string>();
  const collect = (list: string | undefined, source: string | undefined, pairs: (readonly [string, string])[]) => {
    const listed = splitList(list);
    const matching = pattern(source);
    for (const [key, value] of pairs) if (listed.includes(key) || matching?.test(key)) found.set(key, value);
  };
  collect(options.labels, options["labels-regex"], Object.entries(subject.config.Labels));
  const env = subject.config.Env.filter((entry) => entry.includes("=")).map(
    (entry) => [entry.slice(0, entry.indexOf("=")), entry.slice(entry.indexOf("=") + 1)] as const,
  );
  collect(options.env, options["env-regex"], env);
  return found;
}

/**
 * The attributes stored with each line, sorted by key as Go encodes a map. Forwarding drivers send them to the receiver
 * instead.
 */
export function logAttributes(log: HostConfig["LogConfig"], subject: LogSubject): Record<string, string> {
  if (log.Type === "none" || forwardingDriver(log.Type)) return {};
  const found = chosen(log.Config, subject);
  if (log.Config.tag) found.set("tag", logFacts(log, subject).tag);
  return Object.fromEntries([...found].sort(([a], [b]) => (a < b ? -1 : 1)));
}

/** The container metadata that forwarding drivers send. */
export function logFacts({ Config }: HostConfig["LogConfig"], subject: LogSubject): LogFacts {
  const { id, name, imageId, created = "", path = "", args = [] } = subject;
  const { Image: imageName, Env: env, Labels: labels } = subject.config;
  const extra = Object.fromEntries(chosen(Config, subject));
  const facts = { id, name, imageId, created, imageName, command: [path, ...args].join(" "), extra };
  return { ...facts, tag: expandTag(Config.tag || "{{.ID}}", { ...facts, path, args, env, labels }) };
}

/** The prefix that `docker logs --details` prints before a line: "a=b,c=d". */
export const detailsText = (attributes: Readonly<Record<string, string>>): string =>
  Object.entries(attributes)
    .map((pair) => pair.map((part) => encodeURIComponent(part).replace(/%20/g, "+")).join("="))
    .join(",");
