/** Checks the output of `docker compose config` against the key table, and decodes the keys that are translated. */
import { isObject } from "../../../base/collections/object.ts";
import {
  anything,
  bool,
  type Decoded,
  type Decoder,
  dict,
  list,
  optional,
  str,
  struct,
} from "../../../base/go-json.ts";
import type { DeployFindings } from "./findings.ts";
import { serviceOnlyKeys, servicesWithJobs } from "./jobs.ts";
import { keyRows, keyRules } from "./key-table.ts";

const parentKeys = new Set(keyRows.map(([parent]) => parent));
/** The user chooses the keys of these maps. */
const namedMaps = /^(?:services|jobs|networks|volumes|secrets|configs|services\.(?:networks|depends_on))$/;

/** Returns a copy with only the keys that are passed on or translated, and reports the others. */
function screenKeys(value: unknown, parent: string, parentPlace: string, findings: DeployFindings): unknown {
  if (!parentKeys.has(parent)) return value;
  if (Array.isArray(value)) return value.map((item) => screenKeys(item, parent, parentPlace, findings));
  if (!isObject(value)) return value;
  const kept: Record<string, unknown> = {};
  for (const [name, child] of Object.entries(value)) {
    if (name.startsWith("x-") || child === null) continue;
    const isAsInService = parent === "jobs" && name !== "triggers";
    const key = parent ? `${isAsInService ? "services" : parent}.${name}` : name;
    const place = parent ? `${parentPlace}.${name}` : name;
    const rule = keyRules.get(key);
    if (!rule) findings.fail(place, "this version of Skein does not know the key; remove it");
    else if (isAsInService && serviceOnlyKeys.has(name)) findings.fail(place, "only a service can have this key");
    else if (rule.treatment === "ignored" || rule.treatment === "refused") {
      if ((rule.harmless ?? [false]).includes(child)) continue;
      if (rule.treatment === "ignored") findings.note(place, `ignored, because ${rule.text}`);
      else findings.refuse(place, key, rule.text);
    } else if (namedMaps.test(key) && isObject(child)) {
      kept[name] = Object.fromEntries(
        Object.entries(child).map(([id, item]) => [id, screenKeys(item, key, `${place}.${id}`, findings)]),
      );
    } else kept[name] = screenKeys(child, key, place, findings);
  }
  return kept;
}

/** Compose writes sizes as strings, and other quantities as numbers. */
const quantity: Decoder<number> = (value) => Number(value ?? 0);
const fileMode = optional((value) => (typeof value === "string" ? Number.parseInt(value, 8) : Number(value)));
const fields = dict(anything);

/** Decodes some fields, and keeps all of them in `raw`. */
function withRaw<Fields extends Record<string, Decoder<unknown>>>(known: Fields) {
  const decode = struct(known);
  return (value: unknown, path: string) => ({ ...decode(value, path), raw: fields(value, path) });
}

const mount = struct({
  type: str,
  source: str,
  target: str,
  read_only: bool,
  consistency: optional(str),
  bind: struct({ propagation: str, create_host_path: bool, recursive: str }),
  volume: struct({ nocopy: bool, subpath: str }),
  tmpfs: struct({ size: quantity, mode: fileMode }),
});

const resources = withRaw({ cpus: quantity, memory: quantity, pids: quantity });
const contentReference = withRaw({ mode: fileMode });

const service = withRaw({
  /** Whether the file has it under `jobs`. */
  isFromJobs: bool,
  image: str,
  build: optional(
    struct({
      tags: list(str),
      platforms: list(str),
      context: str,
      additional_contexts: dict(str),
      dockerfile: str,
      dockerfile_inline: str,
      target: str,
      args: dict(optional(str)),
      no_cache_filter: (value) => [value ?? []].flat().map(String),
    }),
  ),
  pull_policy: str,
  platform: str,
  command: list(str),
  entrypoint: optional(list(str)),
  environment: dict(optional(str)),
  hostname: str,
  labels: dict(str),
  healthcheck: withRaw({ test: list(str), disable: bool }),
  depends_on: dict(struct({ condition: str, required: optional(bool) })),
  restart: str,
  scale: optional(quantity),
  cpus: quantity,
  cpu_period: quantity,
  cpu_quota: quantity,
  mem_limit: quantity,
  mem_reservation: quantity,
  mem_swappiness: quantity,
  memswap_limit: quantity,
  pids_limit: quantity,
  ulimits: fields,
  devices: list(struct({ source: str, target: str, permissions: str })),
  security_opt: list(str),
  group_add: list(String),
  dns_opt: list(str),
  extra_hosts: list(str),
  container_name: str,
  links: list(str),
  network_mode: str,
  networks: dict(withRaw({ aliases: list(str) })),
  ports: list(struct({ mode: str, host_ip: str, target: quantity, published: optional(String), protocol: str })),
  expose: list(String),
  volumes: list(mount),
  tmpfs: list(str),
  shm_size: quantity,
  secrets: list(contentReference),
  configs: list(contentReference),
  deploy: withRaw({
    mode: str,
    replicas: optional(quantity),
    labels: dict(str),
    placement: withRaw({ constraints: list(str) }),
    resources: struct({ limits: resources, reservations: resources }),
    restart_policy: optional(fields),
    update_config: optional(fields),
    rollback_config: optional(fields),
  }),
});

const driverFields = { name: str, external: bool, driver: str, driver_opts: dict(String), labels: dict(str) };
const content = withRaw({ name: str, external: bool, file: str, content: str, environment: str });

const project = struct({
  name: str,
  services: dict(service),
  networks: dict(withRaw({ ...driverFields, internal: bool })),
  volumes: dict(withRaw(driverFields)),
  secrets: dict(content),
  configs: dict(content),
});

export type ComposeProject = Decoded<typeof project>;
export type ComposeService = Decoded<typeof service>;
export type ComposeMount = Decoded<typeof mount>;

export function decodeProject(config: unknown, findings: DeployFindings): ComposeProject {
  const { jobs, ...top } = fields(screenKeys(config, "", "", findings), "");
  if (!jobs) return project(top, "");
  const services = servicesWithJobs(fields(top.services, "services"), fields(jobs, "jobs"), findings);
  return project({ ...top, services }, "");
}

export const volumeAt = (target: string): ComposeMount => mount({ type: "volume", target }, "");
