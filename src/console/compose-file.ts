/** Parses a Compose file and refuses, by name and at any depth, every key that the console does not honour. Pure. */
import { isPair, isScalar, parseDocument, visit } from "yaml";
import { invalid, messageOf } from "../base/errors.ts";
import { isObject } from "../base/collections/object.ts";
import type { VolumeDeclaration } from "./compose-mounts.ts";

type Values = Readonly<Record<string, unknown>>;

export interface ComposeFile {
  readonly name: string | undefined;
  readonly services: ReadonlyMap<string, Values>;
  readonly networks: ReadonlyMap<string, { readonly external: boolean }>;
  readonly volumes: ReadonlyMap<string, VolumeDeclaration>;
}

const unsupported = (path: string) => invalid(`${path} is not supported by the console: use docker stack deploy`);

function mapAt(path: string, value: unknown): Values {
  if (value === null || value === undefined) return {};
  if (!isObject(value)) throw invalid(`${path} must be a mapping`);
  return value;
}

/** The supported keys of a mapping, each with a test of its supported values. */
type Rules = Readonly<Record<string, (value: unknown) => boolean>>;

function checked(path: string, value: unknown, rules: Rules): Values {
  const map = mapAt(path, value);
  for (const [key, inner] of Object.entries(map)) {
    if (!Object.hasOwn(rules, key)) throw unsupported(`${path}.${key}`);
    if (!rules[key]?.(inner)) throw unsupported(`${path}.${key}: ${JSON.stringify(inner)}`);
  }
  return map;
}

const isBoolean = (value: unknown) => typeof value === "boolean";
const isPort = (value: unknown) => /^\d+$/.test(JSON.stringify(value).replaceAll('"', ""));
const oneOf =
  (...values: unknown[]) =>
  (value: unknown) =>
    values.includes(value);

const networkRules: Rules = {
  external: isBoolean,
  driver: oneOf("overlay"),
  internal: oneOf(false),
  attachable: oneOf(false),
};
const volumeRules: Rules = {
  external: isBoolean,
  name: (value) => typeof value === "string" && /^[A-Za-z0-9][\w.-]*$/.test(value),
  driver: oneOf("local"),
};
const portRules: Rules = {
  target: isPort,
  published: isPort,
  protocol: oneOf("tcp", "udp", "sctp"),
  mode: oneOf("ingress", "host"),
};

/** `fields` are the dotted paths of the supported values below `path`. */
function checkKeys(path: string, value: unknown, fields: readonly string[]): void {
  for (const [key, inner] of Object.entries(mapAt(path, value))) {
    if (key.includes(".")) throw unsupported(`${path}.${key}`);
    if (fields.includes(key)) continue;
    const below = fields.flatMap((field) => (field.startsWith(`${key}.`) ? [field.slice(key.length + 1)] : []));
    if (below.length === 0) throw unsupported(`${path}.${key}`);
    checkKeys(`${path}.${key}`, inner, below);
  }
}

function listAt(path: string, value: unknown): readonly unknown[] {
  if (value === null || value === undefined) return [];
  if (!Array.isArray(value)) throw invalid(`${path} must be a list`);
  return value;
}

function checkService(path: string, service: unknown, fields: readonly string[]): Values {
  if (!isObject(service) || !service.image) throw invalid(`${path} needs an image`);
  checkKeys(path, service, fields);
  for (const [index, port] of listAt(`${path}.ports`, service.ports).entries()) {
    if (!isObject(port)) continue;
    const { target } = checked(`${path}.ports[${index}]`, port, portRules);
    if (target === undefined) throw invalid(`${path}.ports[${index}] needs a target`);
  }
  for (const [index, mount] of listAt(`${path}.volumes`, service.volumes).entries()) {
    if (isObject(mount)) checked(`${path}.volumes[${index}]`, mount, {});
  }
  for (const [name, options] of Object.entries(isObject(service.networks) ? service.networks : {})) {
    checked(`${path}.networks.${name}`, options, {});
  }
  return service;
}

/** Keys whose value is used as a number, so that its spelling does not matter. */
const numeric = new Set(["version", "cpus"]);

function parseYaml(source: string): unknown {
  const document = parseDocument(source, { merge: true });
  const [error] = document.errors;
  if (error) throw invalid(`invalid YAML: ${error.message}`);
  visit(document, {
    Scalar(_key, { source: text, value }, path) {
      if (typeof value === "string" && /\$(?:\{|[A-Za-z_])/.test(value.replaceAll("$$", ""))) {
        throw invalid("the file has variables: interpolate them first with docker compose config");
      }
      const parent = path.at(-1);
      const key = isPair(parent) && isScalar(parent.key) ? String(parent.key.value) : "";
      if (typeof value === "number" && String(value) !== text && !numeric.has(key)) {
        throw invalid(`${key && `${key}: `}${text} would be read as ${value}; put it in quotes`);
      }
    },
  });
  try {
    return document.toJS({ maxAliasCount: 100 });
  } catch (failure) {
    throw invalid(`invalid YAML: ${messageOf(failure)}`);
  }
}

const sections = new Set(["version", "name", "services", "networks", "volumes"]);

/** `fields` are the dotted paths of the keys that a service may have. */
export function parseComposeFile(source: string, fields: readonly string[]): ComposeFile {
  const file = parseYaml(source);
  if (!isObject(file) || !isObject(file.services)) throw invalid("the Compose file must have a services section");
  for (const section of Object.keys(file)) {
    if (!sections.has(section) && !section.startsWith("x-")) throw unsupported(section);
  }
  const section = <T>(name: string, read: (path: string, value: unknown) => T) =>
    new Map(Object.entries(mapAt(name, file[name])).map(([key, value]) => [key, read(`${name}.${key}`, value)]));
  return {
    name: file.name === undefined ? undefined : String(file.name),
    services: section("services", (path, service) => checkService(path, service, fields)),
    networks: section("networks", (path, value) => ({
      external: checked(path, value, networkRules).external === true,
    })),
    volumes: section("volumes", (path, value) => {
      const { external, name } = checked(path, value, volumeRules);
      return { external: external === true, name: typeof name === "string" ? name : undefined };
    }),
  };
}
