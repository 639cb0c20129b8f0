/**
 * Writes running services as a stack file: the inverse of the CLI's conversion. Pure. It need not be complete, because
 * `routes.ts` runs the CLI on the result and reports the settings that were lost.
 */
import { stringify } from "yaml";
import { isObject, valueAt } from "../../base/collections/object.ts";
import type { RunningStack } from "../../base/stacks/running.ts";
import { IMAGE_LABEL, listAt } from "../../base/stacks/specs.ts";
import { STACK_LABEL } from "../../base/policy/identity.ts";

type Section = Record<string, unknown>;

/** Reads the fields below a value by their dotted paths. */
const reader = (value: unknown) => (path: string) => valueAt(value, path.split(".")) ?? undefined;
const isEmpty = (value: unknown) =>
  value === undefined || ((isObject(value) || Array.isArray(value)) && Object.keys(value).length === 0);
/** A section without its unset keys. */
const section = (fields: Section): Section =>
  Object.fromEntries(Object.entries(fields).filter(([, value]) => !isEmpty(value)));

function duration(nanos: unknown): string | undefined {
  if (typeof nanos !== "number") return undefined;
  return nanos % 1e9 === 0 ? `${nanos / 1e9}s` : nanos % 1e6 === 0 ? `${nanos / 1e6}ms` : `${nanos}ns`;
}

function size(bytes: unknown): string | undefined {
  if (typeof bytes !== "number" || bytes === 0) return undefined;
  return bytes % 2 ** 20 === 0 ? `${bytes / 2 ** 20}M` : String(bytes);
}

function ownLabels(labels: unknown): Section {
  const { [STACK_LABEL]: _stack, [IMAGE_LABEL]: _image, ...own } = isObject(labels) ? labels : {};
  return own;
}

/**
 * A top-level section of the stack file, such as `networks` or `volumes`. Each distinct declaration gets a key, which
 * is the name without the stack's prefix if possible.
 */
class Declarations {
  readonly entries = new Map<string, Section>();
  readonly #prefix: string;

  constructor(stack: string) {
    this.#prefix = `${stack}_`;
  }

  keyOf(name: string, declaration: Section): string {
    const short = name.startsWith(this.#prefix) ? name.slice(this.#prefix.length) : name;
    const base = short.replace(/[^\w.-]/g, "_") || "_";
    for (let number = 1; ; number++) {
      const key = number === 1 ? base : `${base}_${number}`;
      const implied = declaration.external ? key : this.#prefix + key;
      const entry = { ...declaration, ...(implied !== name && { name }) };
      const taken = this.entries.get(key);
      if (taken && JSON.stringify(taken) !== JSON.stringify(entry)) continue;
      this.entries.set(key, entry);
      return key;
    }
  }
}

interface Context {
  readonly stack: RunningStack;
  /** The present names of the secrets and configs, by ID. */
  readonly contentNames: ReadonlyMap<string, string>;
  readonly declared: Record<"networks" | "volumes" | "secrets" | "configs", Declarations>;
}

function mount(value: unknown, { stack, declared }: Context): Section {
  const get = reader(value);
  const name = String(get("Source") ?? "");
  const isOwn = valueAt(get("VolumeOptions.Labels"), [STACK_LABEL]) === stack.name;
  const volume = isOwn
    ? section({
        driver: get("VolumeOptions.DriverConfig.Name"),
        driver_opts: get("VolumeOptions.DriverConfig.Options"),
        labels: ownLabels(get("VolumeOptions.Labels")),
      })
    : { external: true };
  return section({
    type: get("Type"),
    source: get("Type") === "volume" && name ? declared.volumes.keyOf(name, volume) : name || undefined,
    target: get("Target"),
    read_only: get("ReadOnly"),
    consistency: get("Consistency"),
    bind: section({ propagation: get("BindOptions.Propagation") }),
    volume: section({
      nocopy: get("VolumeOptions.NoCopy"),
      subpath: get("VolumeOptions.Subpath"),
    }),
    tmpfs: section({ size: get("TmpfsOptions.SizeBytes") }),
  });
}

function attachment(value: unknown, service: string, { stack, declared }: Context): [string, Section] {
  const get = reader(value);
  const found = stack.networks.find(({ Id }) => Id === get("Target"));
  const network = reader(found);
  // The VXLAN IDs are left out, because the engine adds that option itself.
  const { "com.docker.network.driver.overlay.vxlanid_list": _ids, ...options } = (network("Options") ?? {}) as Section;
  const declaration =
    valueAt(network("Labels"), [STACK_LABEL]) === stack.name
      ? section({
          driver: network("Driver") === "overlay" ? undefined : network("Driver"),
          driver_opts: options,
          internal: network("Internal") || undefined,
          attachable: network("Attachable") || undefined,
          ipam: section({ config: listAt(found, "Subnets").map((subnet) => ({ subnet })) }),
          labels: ownLabels(network("Labels")),
        })
      : { external: true };
  // Drop the last alias if it is the service's name, because the CLI appends that itself.
  const aliases = listAt(value, "Aliases").filter((alias, at, all) => alias !== service || at < all.length - 1);
  const key = declared.networks.keyOf(found?.Name ?? String(get("Target")), declaration);
  return [key, section({ aliases, driver_opts: get("DriverOpts") })];
}

/** Converts a reference to a secret or config. The content stays in the swarm, so the file declares it as external. */
function fileReference(value: unknown, kind: "Secret" | "Config", { declared, contentNames }: Context): Section {
  const get = reader(value);
  const declarations = kind === "Secret" ? declared.secrets : declared.configs;
  // After a rollback, the name in the spec belongs to a later version.
  const name = contentNames.get(String(get(`${kind}ID`))) ?? String(get(`${kind}Name`));
  const unless = (standard: unknown, given: unknown) => (given === standard ? undefined : given);
  return section({
    source: declarations.keyOf(name, { external: true }),
    target: get("File.Name"),
    uid: unless("0", get("File.UID")),
    gid: unless("0", get("File.GID")),
    mode: unless(0o444, get("File.Mode")),
  });
}

function updateConfig(value: unknown): Section {
  const get = reader(value);
  return section({
    parallelism: get("Parallelism"),
    delay: duration(get("Delay")),
    failure_action: get("FailureAction") === "pause" ? undefined : get("FailureAction"),
    monitor: duration(get("Monitor")),
    max_failure_ratio: get("MaxFailureRatio") || undefined,
    order: get("Order") === "stop-first" ? undefined : get("Order"),
  });
}

function resources(value: unknown): Section {
  const get = reader(value);
  return section({
    cpus: get("NanoCPUs") ? (Number(get("NanoCPUs")) / 1e9).toFixed(9).replace(/\.?0+$/, "") : undefined,
    memory: size(get("MemoryBytes")),
    pids: get("Pids") || undefined,
    generic_resources: listAt(value, "GenericResources").flatMap((resource) => {
      const discrete = reader(valueAt(resource, ["DiscreteResourceSpec"]));
      return discrete("Kind") ? { discrete_resource_spec: { kind: discrete("Kind"), value: discrete("Value") } } : [];
    }),
  });
}

const modes = { Global: "global", ReplicatedJob: "replicated-job", GlobalJob: "global-job" };

function deploy(spec: unknown): Section {
  const get = reader(spec);
  const restart = reader(get("TaskTemplate.RestartPolicy"));
  return section({
    mode: Object.entries(modes).find(([mode]) => get(`Mode.${mode}`))?.[1],
    replicas: get("Mode.Replicated.Replicas") ?? get("Mode.ReplicatedJob.TotalCompletions"),
    endpoint_mode: get("EndpointSpec.Mode") === "vip" ? undefined : get("EndpointSpec.Mode"),
    labels: ownLabels(get("Labels")),
    placement: section({
      constraints: get("TaskTemplate.Placement.Constraints"),
      preferences: listAt(spec, "TaskTemplate", "Placement", "Preferences").map((preference) => ({
        spread: reader(preference)("Spread.SpreadDescriptor"),
      })),
      max_replicas_per_node: get("TaskTemplate.Placement.MaxReplicas") || undefined,
    }),
    resources: section({
      limits: resources(get("TaskTemplate.Resources.Limits")),
      reservations: resources(get("TaskTemplate.Resources.Reservations")),
    }),
    restart_policy: section({
      condition: restart("Condition"),
      delay: duration(restart("Delay")),
      max_attempts: restart("MaxAttempts") || undefined,
      window: duration(restart("Window")),
    }),
    update_config: updateConfig(get("UpdateConfig")),
    rollback_config: updateConfig(get("RollbackConfig")),
  });
}

function service(spec: unknown, name: string, context: Context): Section {
  const container = valueAt(spec, ["TaskTemplate", "ContainerSpec"]);
  const get = reader(container);
  const all = reader(spec);
  const health = reader(valueAt(container, ["Healthcheck"]));
  const spelled = valueAt(spec, ["Labels", IMAGE_LABEL]);
  return section({
    // The image keeps its digest, if it has one, because the tag may have moved since the deploy.
    image: get("Image") === `${spelled}:latest` ? spelled : get("Image"),
    entrypoint: get("Command"),
    command: get("Args"),
    environment: get("Env"),
    hostname: get("Hostname"),
    user: get("User"),
    working_dir: get("Dir"),
    labels: ownLabels(get("Labels")),
    ports: listAt(spec, "EndpointSpec", "Ports").map((port) => {
      const field = reader(port);
      const mode = field("PublishMode");
      return section({
        target: field("TargetPort"),
        published: field("PublishedPort"),
        protocol: field("Protocol"),
        mode,
      });
    }),
    networks: Object.fromEntries(
      listAt(spec, "TaskTemplate", "Networks").map((network) => attachment(network, name, context)),
    ),
    volumes: listAt(container, "Mounts").map((mountSpec) => mount(mountSpec, context)),
    secrets: listAt(container, "Secrets").map((secret) => fileReference(secret, "Secret", context)),
    configs: listAt(container, "Configs").map((config) => fileReference(config, "Config", context)),
    healthcheck: section({
      test: health("Test"),
      interval: duration(health("Interval")),
      timeout: duration(health("Timeout")),
      start_period: duration(health("StartPeriod")),
      start_interval: duration(health("StartInterval") || undefined),
      retries: health("Retries"),
    }),
    stop_signal: get("StopSignal"),
    stop_grace_period: duration(get("StopGracePeriod")),
    init: get("Init"),
    read_only: get("ReadOnly"),
    tty: get("TTY"),
    stdin_open: get("OpenStdin"),
    isolation: get("Isolation") === "default" ? undefined : get("Isolation"),
    cap_add: get("CapabilityAdd"),
    cap_drop: get("CapabilityDrop"),
    sysctls: get("Sysctls"),
    ulimits: Object.fromEntries(
      listAt(container, "Ulimits")
        .map(reader)
        .map((limit) => [limit("Name"), { soft: limit("Soft") ?? 0, hard: limit("Hard") ?? 0 }]),
    ),
    oom_score_adj: get("OomScoreAdj") || undefined,
    dns: get("DNSConfig.Nameservers"),
    dns_search: get("DNSConfig.Search"),
    extra_hosts: listAt(container, "Hosts").flatMap((line) => {
      const [address, ...names] = String(line).split(" ");
      return names.map((host) => `${host}:${address}`);
    }),
    logging: section({ driver: all("TaskTemplate.LogDriver.Name"), options: all("TaskTemplate.LogDriver.Options") }),
    deploy: deploy(spec),
  });
}

export function stackFileOf(stack: RunningStack, contentNames: Context["contentNames"]): string {
  const declarations = () => new Declarations(stack.name);
  const declared = {
    networks: declarations(),
    volumes: declarations(),
    secrets: declarations(),
    configs: declarations(),
  };
  const services = stack.services.map(({ Spec }) => {
    const name = Spec.Name.startsWith(`${stack.name}_`) ? Spec.Name.slice(stack.name.length + 1) : Spec.Name;
    return [name, service(Spec, name, { stack, contentNames, declared })];
  });
  const file = {
    services: Object.fromEntries(services),
    ...section(
      Object.fromEntries(Object.entries(declared).map(([kind, { entries }]) => [kind, Object.fromEntries(entries)])),
    ),
  };
  // The CLI reads YAML 1.1, in which "no" is a boolean, and substitutes variables in values.
  const escaped = (_key: unknown, value: unknown) => (typeof value === "string" ? value.split("$").join("$$") : value);
  return stringify(file, escaped, { version: "1.1", directives: false, lineWidth: 0, aliasDuplicateObjects: false });
}
