/**
 * Makes the engine's documents safe to share. Fields that hold users' text are dropped or masked by an allowlist, so a
 * new field is private until it is listed here. Error messages may quote such text, so the masked values are then also
 * removed from everything else. Pure.
 */
import { isObject } from "../../base/collections/object.ts";
import { redacted, withoutOutput } from "../../engine/swarm/failure-reason.ts";

const MASK = "[redacted]";

/** `true` keeps a value, `names` keeps the keys of a map or of NAME=VALUE entries, and `mask` only shows that it is set. */
type Rule = true | "names" | "mask" | { readonly [field: string]: Rule };

const keep = (fields: string): Record<string, true> =>
  Object.fromEntries(fields.split(" ").map((name) => [name, true]));

const driver = { Name: true, Options: "names" } as const;
const meta = keep("ID Version CreatedAt UpdatedAt");
const networks = { ...keep("Target Aliases"), DriverOpts: "names" } as const;

const taskSpec: Rule = {
  ...keep("Resources RestartPolicy Placement ForceUpdate Runtime"),
  Networks: networks,
  LogDriver: driver,
  ContainerSpec: {
    ...keep(
      "Image User Init ReadOnly TTY StopSignal StopGracePeriod DNSConfig CapabilityAdd CapabilityDrop Ulimits Sysctls",
    ),
    Env: "names",
    Labels: "names",
    Command: "mask",
    Args: "mask",
    Healthcheck: { ...keep("Interval Timeout Retries StartPeriod StartInterval"), Test: "mask" },
    Mounts: {
      ...keep("Type Source Target ReadOnly"),
      VolumeOptions: { NoCopy: true, Labels: "names", DriverConfig: driver },
    },
    Secrets: keep("SecretName"),
    Configs: keep("ConfigName"),
  },
};

const serviceSpec: Rule = {
  ...keep("Name Mode UpdateConfig RollbackConfig EndpointSpec"),
  Labels: "names",
  Networks: networks,
  TaskTemplate: taskSpec,
};

export const rules = {
  info: {
    ...keep(
      "Name ServerVersion KernelVersion OperatingSystem Architecture NCPU MemTotal Driver DriverStatus CgroupDriver",
    ),
    ...keep("CgroupVersion LoggingDriver DefaultRuntime SecurityOptions Plugins DockerRootDir SystemTime Warnings"),
    ...keep("Containers ContainersRunning ContainersPaused ContainersStopped Images"),
    Swarm: {
      ...keep("NodeID NodeAddr LocalNodeState ControlAvailable Error RemoteManagers Nodes Managers"),
      Cluster: {
        ...keep("ID DataPathPort DefaultAddrPool SubnetSize RootRotationInProgress"),
        Spec: keep("Orchestration Raft Dispatcher"),
      },
    },
  },
  nodes: {
    ...meta,
    ...keep("Status ManagerStatus"),
    Spec: { ...keep("Name Role Availability"), Labels: "names" },
    Description: {
      ...keep("Hostname Platform Resources"),
      Engine: { ...keep("EngineVersion Plugins"), Labels: "names" },
    },
  },
  services: {
    ...meta,
    ...keep("Endpoint UpdateStatus ServiceStatus JobStatus"),
    Spec: serviceSpec,
    PreviousSpec: serviceSpec,
  },
  tasks: {
    ...meta,
    ...keep("ServiceID NodeID Slot DesiredState Status"),
    Spec: taskSpec,
    NetworksAttachments: { Addresses: true, Network: keep("ID") },
  },
  networks: {
    ...keep("Name Id Scope Driver EnableIPv6 Internal Attachable Ingress"),
    IPAM: keep("Driver Config"),
    Options: "names",
    Labels: "names",
  },
  containers: { ...keep("Id Names Image Created State Status Ports"), Labels: "names" },
  // Without errors: the values that those of removed services may quote are no longer known.
  events: {
    ...keep("at type action id"),
    attributes: keep(
      "name service node peer network encryption direction mtu expected mended exitCode warning state.new desired.new role.new availability.new leader.new replicas.new image.new updatestate.new",
    ),
  },
} as const satisfies Record<string, Rule>;

/** Keys that hold no user text. */
const harmless = /^(com\.docker\.(stack|swarm|network)\.|skein\.|encrypted$)/;

export class Redactor {
  /** Everything that was masked. */
  readonly #values = new Set<string>();

  filter(value: unknown, rule: Rule): unknown {
    if (rule === true || value === null || value === undefined) return value;
    if (rule === "mask") return this.#mask(value);
    if (Array.isArray(value)) return value.map((item) => this.filter(item, rule));
    if (rule === "names" && typeof value === "string") {
      const at = value.indexOf("=");
      return at < 0 ? value : `${value.slice(0, at)}=${this.#mask(value.slice(at + 1))}`;
    }
    if (!isObject(value)) return MASK;
    const entries = Object.entries(value).flatMap(([key, item]) => {
      if (rule === "names") return [[key, harmless.test(key) ? item : this.#mask(item)]];
      const inner = Object.hasOwn(rule, key) ? rule[key] : undefined;
      return inner ? [[key, this.filter(item, inner)]] : [];
    });
    return Object.fromEntries(entries);
  }

  #mask(value: unknown): string {
    for (const text of [value].flat()) {
      if (typeof text !== "string") continue;
      this.#values.add(text);
      // Mount options and command lines are quoted in pieces.
      for (const [, piece = ""] of text.matchAll(/=([^\s,;&"']+)/g)) this.#values.add(piece);
    }
    return MASK;
  }

  /** Serializes a document. Call it after all documents were filtered. */
  json(document: unknown): string {
    const values = [...this.#values];
    const clean = (key: string, value: unknown) => {
      if (typeof value !== "string") return value;
      return redacted(withoutOutput(value), messageFields.test(key) ? values : []).replace(credentials, MASK);
    };
    return `${JSON.stringify(document, clean, 2)}\n`;
  }
}

/** Fields with free text, and the items of lists. Elsewhere a match is a name, such as a service's in an environment value. */
const messageFields = /^(err|error|message|why|what|text|remedy|warning|\d+)$/i;
/** Join tokens, unlock keys and PEM blocks. */
const credentials = /SWM(?:TKN|KEY)-\S+|-----BEGIN [\s\S]*/g;
