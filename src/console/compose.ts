/**
 * Converts between service specs and Compose files, using one table of fields for both directions. A field that already
 * matches the file is not rewritten, so settings that the table cannot express are preserved. Keys that are not in the
 * table are rejected by name. Pure.
 */
import { stringify } from "yaml";
import { invalid, messageOf } from "../base/errors.ts";
import { isObject } from "../base/collections/object.ts";
import { type ComposeFile, parseComposeFile } from "./compose-file.ts";
import { isExpressible, mergeMounts, parseMount, STACK_LABEL, shortForm } from "./compose-mounts.ts";
import { valueAt, withValue } from "./edit.ts";

type Values = Readonly<Record<string, unknown>>;

const IMAGE = "com.docker.stack.image";

interface Stack {
  readonly name: string;
  /** Maps the names of the swarm's networks to their IDs. */
  readonly networks: ReadonlyMap<string, string>;
}

/** A stack and the file that is applied to it. */
interface Deployment extends Stack {
  readonly file: ComposeFile;
}

interface Field {
  /** The dotted path of the key within a service of the file. */
  readonly key: string;
  /** Reads the field from a spec in normalized form, or undefined if it is unset. Equal results mean equal settings. */
  readonly read: (spec: unknown, stack: Stack) => unknown;
  /** Converts the file's value to the same normalized form. Throws if it is invalid. */
  readonly normal: (value: unknown, stack: Deployment) => unknown;
  readonly write: (spec: unknown, normal: unknown, stack: Deployment) => unknown;
}

const text = (value: unknown): string => {
  if (typeof value === "string" || typeof value === "number" || typeof value === "boolean") return String(value);
  throw invalid(`expected a string, not ${JSON.stringify(value)}`);
};
const texts = (value: unknown): string[] => (Array.isArray(value) ? value : [value]).map(text);
const orNothing = <T extends readonly unknown[] | Values>(value: T): T | undefined =>
  (Array.isArray(value) ? value : Object.keys(value)).length > 0 ? value : undefined;

/** Parses key-value pairs in list form ("A=1") or mapping form (A: 1). */
function pairs(value: unknown): Values | undefined {
  const entries = isObject(value)
    ? Object.entries(value).map(([name, one]) => [name, one === null ? undefined : text(one)] as const)
    : texts(value).map((pair) => {
        const at = pair.indexOf("=");
        return at < 0 ? ([pair, undefined] as const) : ([pair.slice(0, at), pair.slice(at + 1)] as const);
      });
  const open = entries.find(([, one]) => one === undefined);
  if (open) throw invalid(`${open[0]} has no value: the console does not read values from the environment`);
  return orNothing(Object.fromEntries(entries.sort(([a], [b]) => (a < b ? -1 : 1))));
}

const sorted = (values: Values) => Object.fromEntries(Object.entries(values).sort(([a], [b]) => (a < b ? -1 : 1)));

const shellPart = /"((?:[^"\\]|\\.)*)"|'([^']*)'|\\(.)|[^\s"'\\]/gs;

/** Splits a command line as a shell does, without expansion. */
const splitCommand = (value: unknown): string[] | undefined => {
  if (Array.isArray(value)) return orNothing(texts(value));
  const line = text(value);
  if (line.replace(shellPart, "").trim() !== "") throw invalid("a quote or an escape is not terminated");
  const found = line.match(new RegExp(`(?:${shellPart.source})+`, "gs")) ?? [];
  const unquote = (part: string, double?: string, single?: string, escaped?: string) =>
    double?.replace(/\\(.)/gs, "$1") ?? single ?? escaped ?? part;
  return orNothing(found.map((word) => word.replace(shellPart, unquote)));
};

function number(value: unknown): number {
  if (!/^(?:\d+\.?\d*|\.\d+)$/.test(text(value))) throw invalid(`expected a number, not ${JSON.stringify(value)}`);
  return Number(value);
}

const units: Readonly<Record<string, number>> = { ns: 1, us: 1e3, ms: 1e6, s: 1e9, m: 60e9, h: 3600e9 };
function nanos(value: unknown): number {
  const parts = [...text(value).matchAll(/(\d+(?:\.\d+)?)(ns|us|ms|s|m|h)/g)];
  if (parts.map(([part]) => part).join("") !== text(value))
    throw invalid(`invalid duration ${value}: expected a value such as 10s or 1m30s`);
  return parts.reduce((sum, [, amount, unit = ""]) => sum + Number(amount) * (units[unit] ?? 0), 0);
}
const duration = (value: unknown) => (typeof value === "number" ? `${value / 1e9}s` : undefined);

const sizes: Readonly<Record<string, number>> = { "": 1, b: 1, k: 1024, m: 1024 ** 2, g: 1024 ** 3 };
function bytes(value: unknown): number {
  const [, amount, unit = ""] = /^(\d+(?:\.\d+)?)\s*([kmg]?)b?$/i.exec(text(value)) ?? [];
  if (amount === undefined) throw invalid(`invalid memory size ${value}: expected a value such as 512m or 2g`);
  return Math.round(Number(amount) * (sizes[unit.toLowerCase()] ?? 1));
}

const container = ["TaskTemplate", "ContainerSpec"];

/** Defines a field that maps directly to one path of the spec. */
function plain(
  key: string,
  path: readonly string[],
  normal: (value: unknown) => unknown,
  shown: (value: unknown) => unknown = (value) => value,
): Field {
  return {
    key,
    read: (spec) => {
      const value = valueAt(spec, path);
      return value === undefined || value === "" || value === 0 ? undefined : shown(value);
    },
    normal: (value) => shown(normal(value)),
    write: (spec, value) => withValue(spec, path, value === undefined ? undefined : normal(value)),
  };
}

const list = (value: unknown): readonly Values[] => (Array.isArray(value) ? value.filter(isObject) : []);

const ports: Field = {
  key: "ports",
  read: (spec) =>
    orNothing(
      list(valueAt(spec, ["EndpointSpec", "Ports"])).map((port) => ({
        target: port.TargetPort,
        ...(port.PublishedPort ? { published: port.PublishedPort } : {}),
        protocol: port.Protocol ?? "tcp",
        mode: port.PublishMode ?? "ingress",
      })),
    ),
  normal: (value) =>
    orNothing(
      (Array.isArray(value) ? value : []).map((port: unknown) => {
        const given = isObject(port) ? port : {};
        const short = isObject(port) ? undefined : /^(?:(\d+):)?(\d+)(?:\/(tcp|udp|sctp))?$/.exec(text(port));
        if (short === null)
          throw invalid(`invalid port ${text(port)}: expected a value such as "8080:80" or "53:53/udp"`);
        const published = short ? short[1] : given.published;
        return {
          target: Number(short ? short[2] : given.target),
          ...(published !== undefined && { published: Number(published) }),
          protocol: (short ? short[3] : given.protocol) ?? "tcp",
          mode: given.mode ?? "ingress",
        };
      }),
    ),
  write: (spec, value) =>
    withValue(
      spec,
      ["EndpointSpec", "Ports"],
      (value as readonly Values[] | undefined)?.map(({ mode, protocol, published, target }) => ({
        ...{ Protocol: protocol, TargetPort: target, PublishMode: mode },
        ...(published !== undefined && { PublishedPort: published }),
      })),
    ),
};

const mountsOf = (spec: unknown) => list(valueAt(spec, [...container, "Mounts"]));

const mounts: Field = {
  key: "volumes",
  read: (spec) => orNothing(mountsOf(spec).filter(isExpressible)),
  normal: (value, { name, file }) => orNothing(texts(value).map((line) => parseMount(line, name, file.volumes))),
  write: (spec, value, { name }) => {
    const merged = mergeMounts(mountsOf(spec), list(value), name);
    const isSame = JSON.stringify(merged) === JSON.stringify(mountsOf(spec));
    return isSame ? spec : withValue(spec, [...container, "Mounts"], orNothing(merged));
  },
};

const environment: Field = {
  key: "environment",
  read: (spec) => {
    const env = valueAt(spec, [...container, "Env"]);
    // The engine allows a variable without a value, but files for the console do not.
    return Array.isArray(env) ? pairs(env.map((one) => (String(one).includes("=") ? one : `${one}=`))) : undefined;
  },
  normal: pairs,
  write: (spec, value) =>
    withValue(spec, [...container, "Env"], value && Object.entries(value as Values).map((pair) => pair.join("="))),
};

/** Defines a labels field that hides and preserves the stack's own labels. */
const labels = (key: string, path: readonly string[]): Field => ({
  key,
  read: (spec) => {
    const { [STACK_LABEL]: _stack, [IMAGE]: _image, ...own } = (valueAt(spec, path) ?? {}) as Record<string, unknown>;
    return orNothing(sorted(own));
  },
  normal: pairs,
  write: (spec, value) => {
    const known = (valueAt(spec, path) ?? {}) as Values;
    const kept = Object.entries(known).filter(([name]) => name === STACK_LABEL || name === IMAGE);
    return withValue(spec, path, { ...Object.fromEntries(kept), ...((value as Values | undefined) ?? {}) });
  },
});

/** The keys of the networks that a service of the file joins. */
export function networkKeys({ networks: joined }: Values): string[] {
  const keys = isObject(joined) ? Object.keys(joined) : texts(joined ?? []);
  return keys.length > 0 ? keys : ["default"];
}

/** The name in the swarm of the network that the file calls `key`. */
export function networkName(key: string, { name, file, networks: known }: Deployment): string {
  const own = `${name}_${key}`;
  const isExternal = file.networks.get(key)?.external ?? (key !== "default" && !known.has(own));
  if (!isExternal) return own;
  if (!known.has(key)) throw invalid(`network ${key} does not exist, and the file does not create it`);
  return key;
}

const networks: Field = {
  key: "networks",
  read: (spec, { networks: known }) => {
    const names = new Map([...known].map(([network, id]) => [id, network]));
    const joined = list(valueAt(spec, ["TaskTemplate", "Networks"]));
    return orNothing(joined.map(({ Target }) => names.get(String(Target)) ?? String(Target)).sort());
  },
  normal: (value, stack) =>
    networkKeys({ networks: value })
      .map((key) => networkName(key, stack))
      .sort(),
  write: (spec, value, { name, networks: known }) => {
    const before = list(valueAt(spec, ["TaskTemplate", "Networks"]));
    const aliases = [String(valueAt(spec, ["Name"]) ?? "").replace(`${name}_`, "")];
    const next = ((value as readonly string[] | undefined) ?? []).map((network) => {
      const id = known.get(network) ?? network;
      return before.find(({ Target }) => Target === id) ?? { Target: id, Aliases: aliases };
    });
    return withValue(spec, ["TaskTemplate", "Networks"], next);
  },
};

const mode: Field = {
  key: "deploy.mode",
  read: (spec) => (valueAt(spec, ["Mode", "Global"]) !== undefined ? "global" : undefined),
  normal: (value) => {
    if (value !== "global" && value !== "replicated")
      throw invalid(`mode ${JSON.stringify(value)}: expected global or replicated`);
    return value === "global" ? value : undefined;
  },
  write: (spec, value) =>
    withValue(spec, ["Mode"], value === "global" ? { Global: {} } : { Replicated: { Replicas: 1 } }),
};

const replicas: Field = {
  key: "deploy.replicas",
  read: (spec) => valueAt(spec, ["Mode", "Replicated", "Replicas"]),
  normal: number,
  // If the file omits the count, the current one is retained.
  write: (spec, value) => (value === undefined ? spec : withValue(spec, ["Mode", "Replicated", "Replicas"], value)),
};

const update = (key: string, name: string, normal: (value: unknown) => unknown, shown?: (value: unknown) => unknown) =>
  plain(`deploy.update_config.${key}`, ["UpdateConfig", name], normal, shown);

const image: Field = {
  key: "image",
  // The Docker CLI pins the image by digest, whereas the file has only the name.
  read: (spec) => String(valueAt(spec, [...container, "Image"]) ?? "").replace(/@sha256:.*$/, ""),
  normal: text,
  write: (spec, value) => withValue(spec, [...container, "Image"], value),
};

const limits = (kind: "limits" | "reservations") => {
  const path = ["TaskTemplate", "Resources", kind === "limits" ? "Limits" : "Reservations"];
  return [
    plain(
      `deploy.resources.${kind}.cpus`,
      [...path, "NanoCPUs"],
      (value) => Math.round(number(value) * 1e9),
      (value) => String(Number(value) / 1e9),
    ),
    plain(`deploy.resources.${kind}.memory`, [...path, "MemoryBytes"], bytes),
  ];
};

const restart = (key: string, name: string, normal: (value: unknown) => unknown, shown?: (value: unknown) => unknown) =>
  plain(`deploy.restart_policy.${key}`, ["TaskTemplate", "RestartPolicy", name], normal, shown);

/** The fields in output order. The mode must precede the fields that depend on it. */
const fields: readonly Field[] = [
  image,
  plain("command", [...container, "Args"], splitCommand),
  plain("entrypoint", [...container, "Command"], splitCommand),
  environment,
  ports,
  networks,
  mounts,
  labels("labels", [...container, "Labels"]),
  plain("hostname", [...container, "Hostname"], text),
  plain("user", [...container, "User"], text),
  plain("working_dir", [...container, "Dir"], text),
  plain("stop_grace_period", [...container, "StopGracePeriod"], nanos, duration),
  mode,
  replicas,
  labels("deploy.labels", ["Labels"]),
  plain("deploy.placement.constraints", ["TaskTemplate", "Placement", "Constraints"], (value) =>
    orNothing(texts(value)),
  ),
  ...limits("limits"),
  ...limits("reservations"),
  update("parallelism", "Parallelism", number),
  update("order", "Order", text),
  update("delay", "Delay", nanos, duration),
  update("failure_action", "FailureAction", text),
  restart("condition", "Condition", text),
  restart("delay", "Delay", nanos, duration),
  restart("max_attempts", "MaxAttempts", number),
];

/** Keys that the engine or the CLI fills with defaults. If the file omits one, its current value is retained. */
const defaults = /^(?:deploy\.(?:update_config|restart_policy)\.|stop_grace_period$)/;

const fieldKeys = fields.map(({ key }) => key);

export const readCompose = (source: string): ComposeFile => parseComposeFile(source, fieldKeys);

/** Returns the spec that results from applying the file. `before` is undefined for a new service. */
export function specFor(key: string, before: unknown, stack: Deployment): unknown {
  const service = stack.file.services.get(key) ?? {};
  const fresh = {
    Name: `${stack.name}_${key}`,
    Labels: { [STACK_LABEL]: stack.name, [IMAGE]: service.image },
    Mode: { Replicated: { Replicas: 1 } },
    TaskTemplate: { ContainerSpec: { Labels: { [STACK_LABEL]: stack.name } } },
  };
  let spec: unknown = before ?? fresh;
  // The API reads a missing parallelism as 0, which replaces all tasks together. `docker stack deploy` sends 1.
  if (valueAt(service, ["deploy", "update_config"]) && !valueAt(spec, ["UpdateConfig"])) {
    spec = withValue(spec, ["UpdateConfig", "Parallelism"], 1);
  }
  for (const field of fields) {
    // A service without networks joins the stack's default network.
    const declared = valueAt(service, field.key.split(".")) ?? (field.key === "networks" ? [] : undefined);
    if (declared === undefined && defaults.test(field.key)) continue;
    try {
      const normal = declared === undefined ? undefined : field.normal(unescaped(declared), stack);
      if (JSON.stringify(field.read(spec, stack)) !== JSON.stringify(normal)) spec = field.write(spec, normal, stack);
    } catch (error) {
      throw invalid(`services.${key}.${field.key}: ${messageOf(error)}`);
    }
  }
  return spec;
}

/** Replaces Compose's escape sequence "$$" with "$". */
function unescaped(value: unknown): unknown {
  if (typeof value === "string") return value.replaceAll("$$", "$");
  if (Array.isArray(value)) return value.map(unescaped);
  return isObject(value) ? Object.fromEntries(Object.entries(value).map(([key, one]) => [key, unescaped(one)])) : value;
}

function escaped(value: unknown): unknown {
  if (typeof value === "string") return value.replaceAll("$", "$$$$");
  if (Array.isArray(value)) return value.map(escaped);
  return isObject(value) ? Object.fromEntries(Object.entries(value).map(([key, one]) => [key, escaped(one)])) : value;
}

/** Spec fields that the table cannot express. The export lists them in a comment, to show that it is incomplete. */
const unsupportedFields = [
  "Secrets",
  "Configs",
  "Healthcheck",
  "Privileges",
  "Sysctls",
  "CapabilityAdd",
  "Hosts",
  "DNSConfig",
];

/** The top-level declarations of volumes or networks, and the key that each has in the file. */
function declare(names: readonly string[], stack: string) {
  const keyOf = (name: string) => {
    const key = name.slice(stack.length + 1);
    return name.startsWith(`${stack}_`) && !names.includes(key) ? key : name;
  };
  const entries = names.toSorted().map((name) => [keyOf(name), keyOf(name) === name ? { external: true } : {}]);
  return { keyOf, section: Object.fromEntries(entries) };
}

/** Exports the running services as a Compose file. */
export function writeCompose(specs: readonly unknown[], stack: Stack): string {
  const notes: string[] = [];
  const named = specs.flatMap(mountsOf).filter((mount) => mount.Type === "volume" && isExpressible(mount));
  const volumes = declare(texts(named.map(({ Source }) => Source)), stack.name);
  const joined = declare(texts(specs.flatMap((spec) => networks.read(spec, stack) ?? [])), stack.name);
  const services = specs.map((spec) => {
    const key = String(valueAt(spec, ["Name"]) ?? "").replace(`${stack.name}_`, "");
    let service: unknown = {};
    for (const field of fields) {
      let value = field.read(spec, stack);
      if (value === undefined) continue;
      if (field === mounts) value = list(value).map((mount) => shortForm(mount, volumes.keyOf(text(mount.Source))));
      if (field === networks) value = texts(value).map(joined.keyOf);
      service = withValue(service, field.key.split("."), escaped(value));
    }
    for (const name of unsupportedFields) if (valueAt(spec, [...container, name])) notes.push(`${key}: ${name}`);
    for (const mount of mountsOf(spec)) {
      if (!isExpressible(mount)) notes.push(`${key}: the mount at ${JSON.stringify(mount.Target)}`);
    }
    return [key, service];
  });
  const file = { services: Object.fromEntries(services), networks: joined.section, volumes: volumes.section };
  const head = notes.length > 0 ? `# Not in this file:\n${notes.map((note) => `#   ${note}\n`).join("")}` : "";
  return head + stringify(file, { lineWidth: 0 });
}
