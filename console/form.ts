/** Converts between a service spec and the text fields of the edit form. Pure. */
import { at, put } from "./edits.ts";

export interface Field {
  readonly name: string;
  readonly label: string;
  readonly hint: string;
  /** True for a multi-line field. */
  readonly tall?: boolean;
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

const lines = (name: string, label: string, hint: string, path: readonly string[]): Field => ({
  ...{ name, label, hint, tall: true },
  read: (spec) => list(at(spec, ...path)).join("\n"),
  write: (spec, text) => put(spec, path, linesOf(text).length > 0 ? linesOf(text) : undefined),
});

const units: Readonly<Record<string, number>> = { "": 1, k: 1024, m: 1024 ** 2, g: 1024 ** 3, t: 1024 ** 4 };

export function parseBytes(text: string): number | undefined {
  if (text.trim() === "") return undefined;
  const [, number, unit = ""] = /^\s*(\d+(?:\.\d+)?)\s*([kmgt]?)(?:i?b)?\s*$/i.exec(text) ?? [];
  const factor = units[unit.toLowerCase()];
  if (number === undefined || factor === undefined)
    throw new Error(`invalid memory size ${text}: expected a value such as 512m or 2g`);
  return Math.round(Number(number) * factor);
}

function bytesText(value: unknown): string {
  const bytes = Number(value ?? 0);
  if (bytes === 0) return "";
  for (const unit of ["g", "m", "k"])
    if (bytes % (units[unit] ?? 1) === 0) return `${bytes / (units[unit] ?? 1)}${unit}`;
  return String(bytes);
}

function number(text: string, what: string): number {
  const value = Number(text);
  if (text.trim() === "" || !Number.isFinite(value) || value < 0)
    throw new Error(`invalid ${what}: ${text || "empty value"}`);
  return value;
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
    ...{ name: "image", label: "Image", hint: "repository:tag" },
    read: (spec) => String(at(spec, ...container, "Image") ?? ""),
    write: (spec, text) => {
      if (text.trim() === "") throw new Error("a service needs an image");
      return put(spec, [...container, "Image"], text.trim());
    },
  },
  {
    ...{ name: "replicas", label: "Replicas", hint: "number of tasks" },
    read: (spec) => String(at(spec, "Mode", "Replicated", "Replicas") ?? ""),
    write: (spec, text) =>
      at(spec, "Mode", "Replicated") === undefined
        ? spec
        : put(spec, ["Mode", "Replicated", "Replicas"], Math.floor(number(text, "number of tasks"))),
  },
  lines("env", "Environment", "NAME=value, one per line", [...container, "Env"]),
  lines("args", "Arguments", "one per line", [...container, "Args"]),
  {
    ...{ name: "ports", label: "Ports", hint: "8080:80, one per line", tall: true },
    read: (spec) =>
      list(at(spec, "EndpointSpec", "Ports"))
        .map((port) => portText(port as Port))
        .join("\n"),
    write: (spec, text) => {
      const before = list(at(spec, "EndpointSpec", "Ports")) as Port[];
      // An unchanged port retains the fields that the form cannot express.
      const ports = linesOf(text).map((line) => before.find((port) => portText(port) === line) ?? parsePort(line));
      return put(spec, ["EndpointSpec", "Ports"], ports.length > 0 ? ports : undefined);
    },
  },
  lines("constraints", "Constraints", "node.role==worker, one per line", ["TaskTemplate", "Placement", "Constraints"]),
  {
    ...{ name: "memory", label: "Memory limit", hint: "512m" },
    read: (spec) => bytesText(at(spec, "TaskTemplate", "Resources", "Limits", "MemoryBytes")),
    write: (spec, text) => put(spec, ["TaskTemplate", "Resources", "Limits", "MemoryBytes"], parseBytes(text)),
  },
  {
    ...{ name: "cpus", label: "CPU limit", hint: "0.5" },
    read: (spec) => String(Number(at(spec, "TaskTemplate", "Resources", "Limits", "NanoCPUs") ?? 0) / 1e9 || ""),
    write: (spec, text) =>
      put(
        spec,
        ["TaskTemplate", "Resources", "Limits", "NanoCPUs"],
        text.trim() === "" ? undefined : Math.round(number(text, "number of CPUs") * 1e9),
      ),
  },
  {
    ...{ name: "parallelism", label: "Update parallelism", hint: "0: all" },
    read: (spec) => String(at(spec, "UpdateConfig", "Parallelism") ?? 1),
    write: (spec, text) => put(spec, ["UpdateConfig", "Parallelism"], Math.floor(number(text, "number of tasks"))),
  },
  {
    ...{ name: "order", label: "Update order", hint: "stop-first or start-first" },
    read: (spec) => String(at(spec, "UpdateConfig", "Order") ?? "stop-first"),
    write: (spec, text) => {
      if (text !== "stop-first" && text !== "start-first")
        throw new Error("the order must be stop-first or start-first");
      return put(spec, ["UpdateConfig", "Order"], text);
    },
  },
];

/** Applies the form's values to a spec. Unchanged fields are skipped. */
export function specFrom(spec: unknown, typed: Readonly<Record<string, string>>): unknown {
  return fields.reduce((now, field) => {
    const text = typed[field.name];
    return text === undefined || text === field.read(spec) ? now : field.write(now, text);
  }, spec);
}
