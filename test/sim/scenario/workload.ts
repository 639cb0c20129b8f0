/** Services as a user describes them, their Engine API specs, and what their containers do. */
import { SHARED_DEVICE } from "../fakes/engine.ts";
import { PLUGIN, type Program, type SimContainer } from "../fakes/machine.ts";
import { REGISTRY } from "../fakes/registry.ts";

export const STACK = "app";
export const stackLabels = { "com.docker.stack.namespace": STACK };
/** The only host that has this path, and on which the program "works on one node" works. */
export const special = { host: "w1", path: "/mnt/disk" };
export const SECOND_NS = 1e9;

export const serviceNames = ["a", "b", "c"] as const;
export type ServiceName = (typeof serviceNames)[number];

const volume = (Source: string, more = {}) => ({ Type: "volume", Source, ...more });
const bind = (Source: string, more = {}) => ({ Type: "bind", Source, ...more });
const nfs = { DriverConfig: { Name: "local", Options: { type: "nfs", o: "addr=nas", device: ":/data" } } };

export const mounts = {
  volume: (name: string) => volume(`${name}_data`),
  "volume per slot": (name: string) => volume(`${name}_{{.Task.Slot}}`),
  "shared volume": () => volume("uploads"),
  nfs: (name: string) => volume(`${name}_nfs`, { VolumeOptions: nfs }),
  plugin: (name: string) => volume(`${name}_share`, { VolumeOptions: { DriverConfig: { Name: PLUGIN } } }),
  "read-only volume": () => volume("uploads", { ReadOnly: true }),
  "anonymous volume": () => volume(""),
  "image's volume": () => undefined,
  directory: (name: string) => bind(`/srv/${name}`),
  "directory of one node": () => bind(special.path),
  file: (name: string) => bind(`/srv/${name}.db`),
  "read-only parent": () => bind("/srv", { ReadOnly: true }),
  socket: () => bind("/run/docker.sock"),
  tmpfs: () => ({ Type: "tmpfs" }),
};

const healthy = { health: { atMs: 2_000, result: "healthy" } } as const;
const crashing = { exit: { atMs: 3_000, code: 1 } };

export const programs = {
  server: () => healthy,
  "crashes while starting": () => crashing,
  "quick one-shot": () => ({ exit: { atMs: 300, code: 0 } }),
  "slow one-shot": () => ({ exit: { atMs: 20_000, code: 0 } }),
  "slow to start": () => ({ health: { atMs: 25_000, result: "healthy" } }),
  "never healthy": () => ({ health: { atMs: 9_000, result: "unhealthy" } }),
  "cannot start": () => ({ failsAt: "start" }),
  "works on one node": (host) => (host === special.host ? healthy : crashing),
} satisfies Record<string, (host: string) => Partial<Program>>;

/** How releases reach the swarm. Only "private" is deployed `--with-registry-auth`. */
export const imageKinds = [
  "public",
  "private",
  "pulled on a manager",
  "pushed by a manager",
  "built on a manager",
] as const;

export const otherLabels = [
  "skein.failover.delay=0s",
  "skein.failover.delay=1m",
  "skein.image.source=swarm",
  "skein.image.source=node",
  "skein.drain.timeout=5s",
  "skein.balance=local",
  "skein.mesh=masquerade",
  "skein.flows=true",
  "skein.policy.from=none",
  "skein.publish.address=127.0.0.1",
  `skein.devices=${SHARED_DEVICE}`,
] as const;

/** An absent field is Docker's default. */
export interface Definition {
  readonly mode?: "global" | "job" | "global job";
  readonly replicas?: number;
  readonly image?: (typeof imageKinds)[number];
  readonly program?: keyof typeof programs;
  readonly healthCheck?: boolean;
  /** It ignores SIGTERM, and has this many seconds of grace. */
  readonly grace?: number;
  readonly mount?: keyof typeof mounts;
  readonly startFirst?: boolean;
  readonly parallelism?: number;
  readonly onFailure?: "rollback" | "continue";
  readonly restart?: "on-failure" | "none";
  readonly constraint?: "node.role==manager" | "node.hostname==w1" | "node.hostname!=m1";
  readonly onePerNode?: boolean;
  readonly port?: "host" | "ingress";
  readonly network?: boolean;
  readonly secret?: boolean;
  readonly stay?: boolean;
  /** `skein.after` the preceding service. */
  readonly after?: boolean;
  readonly label?: (typeof otherLabels)[number];
  /** An environment variable that each edit of the stack file changes. */
  readonly release?: number;
}

export const fullName = (name: ServiceName): string => `${STACK}_${name}`;
export const isJob = ({ mode }: Definition): boolean => mode === "job" || mode === "global job";
export const isGlobal = ({ mode }: Definition): boolean => mode === "global" || mode === "global job";

export const prerequisiteOf = (name: ServiceName, { after }: Definition): ServiceName | undefined =>
  after ? serviceNames[serviceNames.indexOf(name) - 1] : undefined;

export function imageName(name: ServiceName, { image = "public" }: Definition): string {
  if (image === "built on a manager") return `${name}:latest`;
  return `${REGISTRY}/${image === "private" || image === "pulled on a manager" ? "private/" : ""}${name}:latest`;
}

export function meetsConstraint({ constraint }: Definition, host: string): boolean {
  if (constraint === "node.role==manager") return host.startsWith("m");
  if (constraint === "node.hostname==w1") return host === "w1";
  return constraint === undefined || host !== "m1";
}

/** What `docker stack deploy` sends. */
export function specOf(name: ServiceName, definition: Definition, Image: string, secret: { ID: string; Name: string }) {
  const { mode, replicas = 1, grace, port } = definition;
  const program = definition.program ?? (isJob(definition) ? "quick one-shot" : "server");
  const mount = definition.mount && mounts[definition.mount](name);
  const after = prerequisiteOf(name, definition);
  const rollout = {
    Parallelism: definition.parallelism ?? 1,
    Order: definition.startFirst ? "start-first" : "stop-first",
    Monitor: 5 * SECOND_NS,
  };
  const modes = {
    replicated: { Replicated: { Replicas: replicas } },
    global: { Global: {} },
    job: { ReplicatedJob: { MaxConcurrent: replicas, TotalCompletions: replicas } },
    "global job": { GlobalJob: {} },
  };
  const file = { Name: "key", UID: "0", GID: "0", Mode: 0o444 };
  return {
    Name: fullName(name),
    Labels: {
      ...stackLabels,
      ...(definition.stay && { "skein.placement.stay": "true" }),
      ...(after && { "skein.after": after }),
      ...(definition.label && Object.fromEntries([definition.label.split("=")])),
    },
    Mode: modes[mode ?? "replicated"],
    TaskTemplate: {
      ContainerSpec: {
        Image,
        Args: [program],
        Env: [`RELEASE=${definition.release ?? 0}`],
        Mounts: mount && [{ ...mount, Target: "/data" }],
        StopGracePeriod: grace && grace * SECOND_NS,
        ...(definition.healthCheck && { Healthcheck: { Test: ["CMD", "check"] } }),
        ...(definition.secret && { Secrets: [{ SecretID: secret.ID, SecretName: secret.Name, File: file }] }),
      },
      RestartPolicy: definition.restart && { Condition: definition.restart },
      Placement: {
        Constraints: definition.constraint && [definition.constraint],
        MaxReplicas: definition.onePerNode && !mode ? 1 : 0,
      },
      ...(definition.network && { Networks: [{ Target: "backend" }] }),
    },
    EndpointSpec: port && { Ports: [{ TargetPort: 80, PublishMode: port, PublishedPort: port === "host" ? 8080 : 0 }] },
    ...(!isJob(definition) && {
      UpdateConfig: { ...rollout, FailureAction: definition.onFailure },
      RollbackConfig: rollout,
    }),
  };
}

export function programOf({ request: { config }, host }: SimContainer): Program {
  const stopMs = config.StopTimeout ? 3_600_000 : 800;
  return { startMs: 150, stopMs, ...programs[config.Cmd?.[0] as keyof typeof programs](host) };
}
