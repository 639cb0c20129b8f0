/** Converts between a service spec and the text fields of the edit form. Pure. */
import { familiar, isImageReference, splitDomain, splitReference } from "../src/base/image-reference.ts";
import { reasonIn } from "./format.ts";
import { at, isObject, put } from "./edits.ts";

export interface Field {
  readonly name: string;
  readonly label: string;
  readonly hint: string;
  /** True for a multi-line field. */
  readonly tall?: boolean;
  /** The field offers these objects of the swarm. Its text has a line for each chosen one. */
  readonly choices?: "networks" | "secrets" | "configs";
  readonly read: (spec: unknown) => string;
  /** Returns the spec with the field set. Throws if the text is invalid. */
  readonly write: (spec: unknown, text: string) => unknown;
}

const container = ["TaskTemplate", "ContainerSpec"];
const linesOf = (text: string) =>
  text
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean);
const list = (value: unknown): readonly unknown[] => (Array.isArray(value) ? value : []);

/** The text of a value in quotes, as in a `.env` file. Other text stays as it is. */
export function unquoted(text: string): string {
  if (/^'[^']*'$/.test(text)) return text.slice(1, -1);
  if (!/^"(?:[^"\\]|\\.)*"$/s.test(text)) return text;
  try {
    return JSON.parse(text);
  } catch {
    return text.slice(1, -1);
  }
}

/** Quotes a value that a line cannot hold as it is. */
const quoted = (value: string): string =>
  value === unquoted(value.trim()) && !/\p{Cc}/u.test(value) ? value : JSON.stringify(value);

/**
 * Parses a line per item. An item whose line is unchanged retains what the line cannot express. `parse` returns
 * undefined for a comment.
 */
function parseLines<T>(
  text: string,
  before: readonly T[],
  format: (item: T) => string,
  parse: (line: string) => T | undefined,
): T[] {
  const unchanged = Map.groupBy(before, (item) => format(item).trim());
  return linesOf(text)
    .map((line) => unchanged.get(line)?.shift() ?? parse(line))
    .filter((item) => item !== undefined);
}

function itemLines<T>(path: readonly string[], format: (item: T) => string, parse: (line: string) => T | undefined) {
  const itemsOf = (spec: unknown) => list(at(spec, ...path)) as readonly T[];
  return {
    read: (spec: unknown) => itemsOf(spec).map(format).join("\n"),
    write: (spec: unknown, text: string) => {
      const items = parseLines(text, itemsOf(spec), format, parse);
      return put(spec, path, items.length > 0 ? items : undefined);
    },
  };
}

const wordLines = (path: readonly string[]) => itemLines<string>(path, (word) => quoted(word) || '""', unquoted);

/** A variable without a value is unset. */
type Pair = readonly [name: string, value?: string | undefined];

const pairText = ([name, value]: Pair): string =>
  (/^#|^$|\s/.test(name) ? JSON.stringify(name) : quoted(name)) + (value === undefined ? "" : `=${quoted(value)}`);

/** Reads a line as `--env-file` and `--label-file` do: it skips a comment, and refuses white space in an unquoted name. */
function parsePair(what: string, line: string): Pair | undefined {
  if (line.startsWith("#")) return undefined;
  const [given = "", value] = line.split(/=(.*)/s);
  const name = unquoted(given.trim());
  if (name === "") throw new Error(`invalid ${what} ${line}: expected name=value`);
  if (name === given.trim() && /\s/.test(name))
    throw new Error(`invalid ${what} "${name}": a name cannot contain white space`);
  return [name, value === undefined ? value : unquoted(value.trim())];
}

const variables = itemLines<string>(
  [...container, "Env"],
  (entry) => {
    const [name = "", value] = entry.split(/=(.*)/s);
    return pairText([name, value]);
  },
  (line) =>
    parsePair("variable", line)
      ?.filter((part) => part !== undefined)
      .join("="),
);

const pairsOf = (labels: unknown): Pair[] =>
  Object.entries(isObject(labels) ? labels : {}).map(([name, value]) => [name, String(value)]);

export const labelsText = (labels: unknown): string => pairsOf(labels).map(pairText).join("\n");

/** Parses `name=value` lines that replace the labels `before`. */
export function parseLabels(text: string, before: unknown = {}): Record<string, string> {
  const pairs = parseLines(text, pairsOf(before), pairText, (line) => parsePair("label", line));
  return Object.fromEntries(pairs.map(([name, value = ""]) => [name, value]));
}

interface Mount {
  readonly Type?: string;
  readonly Source?: string;
  readonly Target?: string;
  readonly ReadOnly?: boolean;
  readonly VolumeOptions?: object;
  readonly BindOptions?: object;
  readonly TmpfsOptions?: object;
}

/** Whether a line cannot express the mount. Labels do not count: `docker stack deploy` adds one to every volume. */
const hasOptions = ({ Type = "volume", VolumeOptions, BindOptions, TmpfsOptions }: Mount): boolean =>
  !["volume", "bind", "tmpfs"].includes(Type) ||
  Object.entries({ ...VolumeOptions, ...BindOptions, ...TmpfsOptions }).some(([key, set]) => key !== "Labels" && set);

const mountText = ({ Source, Target, ReadOnly, Type }: Mount): string =>
  `${Source ? `${Source}:` : ""}${Target}${ReadOnly ? ":ro" : ""}${Type === "tmpfs" ? " tmpfs" : ""}`;

function parseMount(text: string): Mount {
  const [, Source, Target, readOnly, tmpfs] = /^(?:([\w/{][^:]*):)?(\/[^:]*?)(:ro)?(\s+tmpfs)?$/.exec(text) ?? [];
  if (Target === undefined || (tmpfs && Source))
    throw new Error(`invalid mount ${text}: expected a value such as data:/data, /etc/ssl:/ssl:ro or /tmp tmpfs`);
  const Type = tmpfs ? "tmpfs" : Source?.startsWith("/") ? "bind" : "volume";
  return { Type, ...(Source && { Source }), Target, ...(readOnly && { ReadOnly: true }) };
}

const mounts = itemLines(
  [...container, "Mounts"],
  (mount: Mount) => quoted(mountText(mount)),
  (line) => parseMount(unquoted(line)),
);

/** A line has the ID and the name. A new reference gets the CLI's default file. */
const references = (kind: "Secret" | "Config") =>
  itemLines<Readonly<Record<string, unknown>>>(
    [...container, `${kind}s`],
    (item) => `${item[`${kind}ID`]} ${item[`${kind}Name`]}`,
    (line) => {
      const [id, name] = line.split(" ");
      return { File: { Name: name, UID: "0", GID: "0", Mode: 0o444 }, [`${kind}ID`]: id, [`${kind}Name`]: name };
    },
  );

const units: Readonly<Record<string, number>> = { "": 1, k: 1024, m: 1024 ** 2, g: 1024 ** 3, t: 1024 ** 4 };

export function parseBytes(text: string): number | undefined {
  if (text.trim() === "") return undefined;
  const [, number, unit = ""] = /^\s*(\d+(?:\.\d+)?)\s*([kmgt]?)(?:i?b)?\s*$/i.exec(text) ?? [];
  const factor = units[unit.toLowerCase()];
  if (number === undefined || factor === undefined)
    throw new Error(`invalid memory size ${text}: expected a value such as 512m or 2g`);
  return Math.floor(Number(number) * factor);
}

function bytesText(value: unknown): string {
  const bytes = Number(value ?? 0);
  if (bytes === 0) return "";
  for (const unit of ["g", "m", "k"])
    if (bytes % (units[unit] ?? 1) === 0) return `${bytes / (units[unit] ?? 1)}${unit}`;
  return String(bytes);
}

function taskCount(text: string): number {
  if (!/^\d{1,15}$/.test(text)) throw new Error(`invalid number of tasks "${text}": expected a whole number`);
  return Number(text);
}

function nanoCpus(text: string): number {
  if (!/^(?:\d+\.?|\d*\.\d{1,9})$/.test(text))
    throw new Error(`invalid number of CPUs "${text}": expected a value such as 0.5`);
  return Math.round(Number(text) * 1e9);
}

/** The CLI writes every spec's image in this form, so another spelling would make its next command replace the tasks. */
function storedImage(image: string): string {
  if (!isImageReference(image)) return image;
  const { repository, tag, digest } = splitReference(image);
  const { domain, path } = splitDomain(repository);
  const version = tag || (digest ? "" : "latest");
  return `${familiar(`${domain}/${path}`)}${version && `:${version}`}${digest && `@${digest}`}`;
}

interface Port {
  readonly Protocol?: string;
  readonly TargetPort?: number;
  readonly PublishedPort?: number;
  readonly PublishMode?: string;
}

function portText({ Protocol = "tcp", PublishedPort, PublishMode, TargetPort }: Port): string {
  return `${PublishedPort ? `${PublishedPort}:` : ""}${TargetPort}${Protocol === "tcp" ? "" : `/${Protocol}`}${PublishMode === "host" ? " host" : ""}`;
}

function parsePort(text: string): Port {
  const [, published, target, protocol = "tcp", host] =
    /^(?:(\d+):)?(\d+)(?:\/(tcp|udp|sctp))?(\s+host)?$/.exec(text) ?? [];
  if (target === undefined)
    throw new Error(`invalid port ${text}: expected a value such as 8080:80, 53:53/udp or 9100:9100 host`);
  return {
    Protocol: protocol,
    TargetPort: Number(target),
    ...(published !== undefined && { PublishedPort: Number(published) }),
    PublishMode: host ? "host" : "ingress",
  };
}

export const fields: readonly Field[] = [
  {
    name: "image",
    label: "Image",
    hint: "repository:tag",
    read: (spec) => String(at(spec, ...container, "Image") ?? ""),
    write: (spec, text) => {
      if (text.trim() === "") throw new Error("a service needs an image");
      return put(spec, [...container, "Image"], storedImage(text));
    },
  },
  {
    name: "replicas",
    label: "Replicas",
    hint: "number of tasks",
    read: (spec) => String(at(spec, "Mode", "Replicated", "Replicas") ?? ""),
    write: (spec, text) =>
      at(spec, "Mode", "Replicated") === undefined
        ? spec
        : put(spec, ["Mode", "Replicated", "Replicas"], taskCount(text)),
  },
  {
    name: "env",
    label: "Environment",
    hint: 'NAME=value or NAME="two\\nlines", one per line; a # in a value is kept',
    tall: true,
    ...variables,
  },
  {
    name: "args",
    label: "Arguments",
    hint: 'one per line; "" is an empty one',
    tall: true,
    ...wordLines([...container, "Args"]),
  },
  {
    name: "ports",
    label: "Ports",
    hint: "8080:80, one per line",
    tall: true,
    ...itemLines(["EndpointSpec", "Ports"], portText, parsePort),
  },
  {
    name: "mounts",
    label: "Mounts",
    hint: "data:/data or /host/path:/path:ro, one per line",
    tall: true,
    read: mounts.read,
    write: (spec, text) => {
      // Without its options, an NFS volume would become an empty local one, and a subpath the whole volume.
      const mountsOf = (document: unknown) => list(at(document, ...container, "Mounts")) as readonly Mount[];
      const after = mounts.write(spec, text);
      // Any new line may be the edited form of a missing one.
      const hasNewLine = mountsOf(after).some((now) => !mountsOf(spec).includes(now));
      const edited = hasNewLine && mountsOf(spec).find((old) => hasOptions(old) && !mountsOf(after).includes(old));
      if (edited)
        throw new Error(`the mount at ${edited.Target} has options that the form cannot show; use Edit as JSON`);
      return after;
    },
  },
  {
    name: "labels",
    label: "Labels",
    hint: "name=value, one per line",
    tall: true,
    read: (spec) => labelsText(at(spec, "Labels")),
    write: (spec, text) => put(spec, ["Labels"], parseLabels(text, at(spec, "Labels"))),
  },
  {
    name: "constraints",
    label: "Constraints",
    hint: "node.role==worker, one per line",
    tall: true,
    ...wordLines(["TaskTemplate", "Placement", "Constraints"]),
  },
  {
    name: "memory",
    label: "Memory limit",
    hint: "512m",
    read: (spec) => bytesText(at(spec, "TaskTemplate", "Resources", "Limits", "MemoryBytes")),
    write: (spec, text) => put(spec, ["TaskTemplate", "Resources", "Limits", "MemoryBytes"], parseBytes(text)),
  },
  {
    name: "cpus",
    label: "CPU limit",
    hint: "0.5",
    read: (spec) => String(Number(at(spec, "TaskTemplate", "Resources", "Limits", "NanoCPUs") ?? 0) / 1e9 || ""),
    write: (spec, text) =>
      put(spec, ["TaskTemplate", "Resources", "Limits", "NanoCPUs"], text.trim() === "" ? undefined : nanoCpus(text)),
  },
  {
    name: "parallelism",
    label: "Update parallelism",
    hint: "0: all",
    read: (spec) => String(at(spec, "UpdateConfig", "Parallelism") ?? 1),
    write: (spec, text) => put(spec, ["UpdateConfig", "Parallelism"], taskCount(text)),
  },
  {
    name: "order",
    label: "Update order",
    hint: "stop-first or start-first",
    read: (spec) => String(at(spec, "UpdateConfig", "Order") ?? "stop-first"),
    write: (spec, text) => {
      if (text !== "stop-first" && text !== "start-first")
        throw new Error("the order must be stop-first or start-first");
      // A policy without a parallelism would update all tasks at once.
      return put(spec, ["UpdateConfig"], { ...(at(spec, "UpdateConfig") ?? { Parallelism: 1 }), Order: text });
    },
  },
  {
    name: "networks",
    label: "Networks",
    hint: "",
    choices: "networks",
    ...itemLines<{ readonly Target: string }>(
      ["TaskTemplate", "Networks"],
      ({ Target }) => Target,
      (Target) => ({ Target }),
    ),
  },
  { name: "secrets", label: "Secrets", hint: "", choices: "secrets", ...references("Secret") },
  { name: "configs", label: "Configs", hint: "", choices: "configs", ...references("Config") },
];

/** Applies the form's values to a spec. Unchanged fields are skipped. */
export function specFrom(spec: unknown, typed: Readonly<Record<string, string>>): unknown {
  return fields.reduce((now, field) => {
    const text = typed[field.name];
    return text === undefined || text === field.read(spec) ? now : field.write(now, text.trim());
  }, spec);
}

/** Reads the text of a whole spec that replaces `spec`. */
export function specFromJson(spec: unknown, json: string): unknown {
  let parsed: unknown;
  try {
    parsed = JSON.parse(json);
  } catch (error) {
    throw new Error(`The specification is not valid JSON: ${reasonIn(error)}`);
  }
  if (!isObject(parsed)) throw new Error("The specification must be a JSON object.");
  const image = at(parsed, ...container, "Image");
  const isNew = typeof image === "string" && image !== at(spec, ...container, "Image");
  return isNew ? put(parsed, [...container, "Image"], storedImage(image)) : parsed;
}
