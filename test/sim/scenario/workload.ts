/** Services as a user describes them, their Engine API specs, and what their containers do. */

import { RUNS_SERVER } from "../fakes/databases.ts";
import { WRITES_NOTHING } from "../fakes/disk.ts";
import { SHARED_DEVICE } from "../fakes/engine.ts";
import { EXTERNAL_VOLUME, LOCAL_DISK, PLUGIN, type Program } from "../fakes/machine.ts";
import { REGISTRY } from "../fakes/registry.ts";

export const STACK = "app";
export const stackLabels = { "com.docker.stack.namespace": STACK };
/** The only host that has this path, and on which the program "works on one node" works. */
export const special = { host: "w1", path: "/mnt/disk" };
export const MISTYPED_TAG = "lastest";
export const NEVER_LISTENS = "LISTENS=never";
export const SECOND_NS = 1e9;

export const serviceNames = ["a", "b", "c"] as const;
export type ServiceName = (typeof serviceNames)[number];

const volume = (Source: string, more = {}) => ({ Type: "volume", Source, ...more });
const bind = (Source: string, more = {}) => ({ Type: "bind", Source, ...more });
const nfs = { DriverConfig: { Name: "local", Options: { type: "nfs", o: "addr=nas", device: ":/data" } } };
const deviceVolume = (name: string, device: string) =>
  volume(`${name}_device`, {
    VolumeOptions: { DriverConfig: { Name: "local", Options: { type: "none", o: "bind", device } } },
  });

const hostPath = bind(special.path, { Target: "/host", ReadOnly: true });

export const mounts = {
  volume: (name: string) => volume(`${name}_data`),
  "volume per slot": (name: string) => volume(`${name}_{{.Task.Slot}}`),
  "shared volume": () => volume("uploads"),
  nfs: (name: string) => volume(`${name}_nfs`, { VolumeOptions: nfs }),
  plugin: (name: string) => volume(`${name}_share`, { VolumeOptions: { DriverConfig: { Name: PLUGIN } } }),
  "read-only volume": () => volume("uploads", { ReadOnly: true }),
  "static files": () => volume("static"),
  "read-only static files": () => volume("static", { ReadOnly: true }),
  "external volume": () => volume(EXTERNAL_VOLUME),
  "anonymous volume": () => volume(""),
  "image's volume": () => undefined,
  directory: (name: string) => bind(`/srv/${name}`),
  "local directory": (name: string) => bind(`${LOCAL_DISK}${name}`),
  "shared directory": () => bind(`${LOCAL_DISK}project`),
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
  "crashes later": () => ({ ...healthy, exit: { atMs: 14_000, code: 1 } }),
  "quick one-shot": () => ({ exit: { atMs: 300, code: 0 } }),
  "slow one-shot": () => ({ exit: { atMs: 20_000, code: 0 } }),
  worker: () => ({ ...healthy, exit: { atMs: 8_000, code: 0 } }),
  "slow to start": () => ({ health: { atMs: 25_000, result: "healthy" }, listensAtMs: 24_000 }),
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
  "skein.image.prefetch=false",
  "skein.drain.timeout=5s",
  "skein.balance=local",
  "skein.mesh=masquerade",
  "skein.flows=true",
  "skein.policy.from=none",
  "skein.publish.address=127.0.0.1",
  `skein.devices=${SHARED_DEVICE}`,
] as const;

/** Each constraint, with the nodes that meet it. */
export const constraints = {
  "node.role==manager": (host) => host.startsWith("m"),
  "node.hostname==w1": (host) => host === "w1",
  "node.hostname!=m1": (host) => host !== "m1",
  "node.labels.zone==east": (_, zone) => zone === "east",
} satisfies Record<string, (host: string, zone: string | undefined) => boolean>;

/** Each is half of what a node has, if it has any. */
export const reservations = {
  cpu: { NanoCPUs: 2e9 },
  memory: { MemoryBytes: 4 * 2 ** 30 },
  gpu: { GenericResources: [{ DiscreteResourceSpec: { Kind: "gpu", Value: 1 } }] },
};

export const DEFAULT_MONITOR_S = 5;

export type ProgramName = keyof typeof programs;
export type JobAccess = "live" | "stopped" | "replace";

/** The settings of an update or a rollback. */
export interface Rollout {
  readonly startFirst?: boolean;
  readonly parallelism?: number;
  readonly delay?: number;
  readonly monitor?: number;
  readonly onFailure?: "rollback" | "continue";
  readonly failureRatio?: number;
}

/** An absent field is Docker's default. Times are in seconds. */
export interface Definition extends Rollout {
  readonly mode?: "global" | "job" | "global job";
  readonly replicas?: number;
  readonly image?: (typeof imageKinds)[number];
  /** How long a node needs for each release. */
  readonly download?: number;
  /** The tag does not exist. */
  readonly mistyped?: boolean;
  readonly program?: ProgramName;
  readonly healthCheck?: boolean;
  /** It ignores SIGTERM, and has this many seconds of grace. */
  readonly grace?: number;
  readonly mount?: keyof typeof mounts;
  /** Its bind mount is declared as a volume with `o=bind`. */
  readonly asDevice?: boolean;
  /** It runs a database server on that mount, from the server's usual image or from one of another name. */
  readonly database?: "usual image" | "own image";
  readonly secondMount?: "static files" | "read-only static files";
  /** Beside that mount, it reads the path that only one node has. */
  readonly readsHostPath?: boolean;
  /** Its image declares a volume below that mount. */
  readonly nested?: boolean;
  /** By default, a rollback has the order and parallelism of an update. */
  readonly rollback?: Rollout;
  readonly restart?: "on-failure" | "none";
  readonly restartDelay?: number;
  readonly attempts?: number;
  readonly window?: number;
  /** Of a job's tasks. */
  readonly maxConcurrent?: number;
  readonly constraint?: keyof typeof constraints;
  readonly spreadOverZones?: boolean;
  readonly maxPerNode?: number;
  readonly reserve?: keyof typeof reservations;
  readonly platform?: "amd64" | "arm64";
  readonly port?: "host" | "ingress";
  /** An overlay network, or the host's. */
  readonly network?: boolean | "host";
  readonly serves?: Program["serves"];
  /** Its ports stay closed, whatever its program. Only scripted tests use this. */
  readonly neverListens?: boolean;
  readonly secret?: boolean;
  /** `skein.placement.stay`. An edit removes the label with `null`. */
  readonly stay?: boolean | null;
  /** By default, a service with `stay` counts as one of `skein deploy`, whose replicas share their volumes. */
  readonly fromCompose?: boolean;
  readonly multipleWriters?: boolean;
  /** Only the observer sets these: it keeps an anonymous volume; its directory is pinned without a database. */
  readonly keepsVolume?: boolean;
  readonly isLoose?: boolean;
  readonly replicaVolumes?: "separate";
  /** It was renamed in the stack file, and has kept the image and the volumes of that service. */
  readonly formerly?: ServiceName;
  /** Its public image is another tag of the repository of service a. */
  readonly twin?: boolean;
  /** `skein.after` the preceding service. */
  readonly after?: boolean;
  /** `skein.update.trial`. */
  readonly trial?: boolean;
  readonly label?: (typeof otherLabels)[number] | `skein.expose=${string}`;
  /** An environment variable that each edit of the stack file changes. */
  readonly release?: number;
}

export const fullName = (name: ServiceName): string => `${STACK}_${name}`;
export const isJob = ({ mode }: Definition): boolean => mode === "job" || mode === "global job";
export const isGlobal = ({ mode }: Definition): boolean => mode === "global" || mode === "global job";

export const isComposed = ({ fromCompose, stay }: Definition): boolean => fromCompose ?? stay === true;

/** The mounts of the service's spec, without their targets. */
export const mountsOf = (name: ServiceName, { mount, secondMount, asDevice, formerly = name }: Definition) =>
  [mount, secondMount]
    .flatMap((kind) => (kind && mounts[kind](formerly)) ?? [])
    .map((it) => (asDevice && "Source" in it ? deviceVolume(formerly, String(it.Source)) : it)) as {
    Source?: string;
  }[];

const plainVolumes: Definition["mount"][] = ["volume", "volume per slot", "shared volume", "static files"];

/** Whether the service is pinned without a label. */
export const writesPlainVolume = ({ mount, secondMount }: Definition): boolean =>
  [mount, secondMount].some((kind) => plainVolumes.includes(kind));

const pinnedForWriting: Definition["mount"][] = [
  "external volume",
  "plugin",
  "directory",
  "local directory",
  "shared directory",
  "directory of one node",
  "file",
];

/** Whether the service is pinned to storage that it writes to, and has not declared several writers safe. */
export const hasSingleWriter = (definition: Definition): boolean =>
  definition.keepsVolume === true ||
  (definition.stay === true &&
    !definition.multipleWriters &&
    !isGlobal(definition) &&
    (writesPlainVolume(definition) || (pinnedForWriting.includes(definition.mount) && !definition.isLoose)));

export const prerequisiteOf = (name: string, { after }: Definition): ServiceName | undefined =>
  after ? serviceNames[serviceNames.indexOf(name as ServiceName) - 1] : undefined;

export function imageName(service: ServiceName, definition: Definition): string {
  const { image = "public", mistyped, twin, formerly: name = service } = definition;
  const server = definition.database === "usual image" ? "/postgres" : "";
  if (twin) return `${REGISTRY}/a${server}:${name}`;
  const tag = mistyped ? MISTYPED_TAG : "latest";
  if (image === "built on a manager") return `${name}${server}:${tag}`;
  return `${REGISTRY}/${image === "private" || image === "pulled on a manager" ? "private/" : ""}${name}${server}:${tag}`;
}

const nanoseconds = (seconds: number | undefined) => seconds && seconds * SECOND_NS;

const updateConfigOf = (rollout: Rollout) => ({
  Parallelism: rollout.parallelism ?? 1,
  Order: rollout.startFirst ? "start-first" : "stop-first",
  Delay: nanoseconds(rollout.delay),
  Monitor: nanoseconds(rollout.monitor ?? DEFAULT_MONITOR_S),
  FailureAction: rollout.onFailure,
  MaxFailureRatio: rollout.failureRatio,
});

export const rollbackOf = ({ rollback, startFirst = false, parallelism = 1 }: Definition): Rollout =>
  rollback ?? { startFirst, parallelism };

function restartPolicyOf({ restart, restartDelay, attempts, window }: Definition) {
  if ((restart ?? restartDelay ?? attempts) === undefined) return undefined;
  return { Condition: restart, Delay: nanoseconds(restartDelay), MaxAttempts: attempts, Window: nanoseconds(window) };
}

/** What `docker stack deploy` sends. */
export function specOf(name: ServiceName, definition: Definition, Image: string, secret: { ID: string; Name: string }) {
  const { mode, replicas = 1, grace, port } = definition;
  const program = definition.program ?? (isJob(definition) ? "quick one-shot" : "server");
  const Mounts = mountsOf(name, definition).map((mount) => ({
    ...mount,
    Target: mount.Source === "static" ? "/static" : "/data",
  }));
  const after = prerequisiteOf(name, definition);
  const modes = {
    replicated: { Replicated: { Replicas: replicas } },
    global: { Global: {} },
    job: { ReplicatedJob: { MaxConcurrent: definition.maxConcurrent ?? replicas, TotalCompletions: replicas } },
    "global job": { GlobalJob: {} },
  };
  const isPlacedByFile = definition.constraint || definition.spreadOverZones || (!mode && definition.maxPerNode);
  const file = { Name: "key", UID: "0", GID: "0", Mode: 0o444 };
  return {
    Name: fullName(name),
    Labels: {
      ...stackLabels,
      ...(typeof definition.stay === "boolean" && { "skein.placement.stay": String(definition.stay) }),
      ...(isComposed(definition) && {
        "skein.compose.node": "0".repeat(25),
        ...(!isPlacedByFile && { "skein.replica.volumes": "shared" }),
      }),
      ...(definition.replicaVolumes && { "skein.replica.volumes": definition.replicaVolumes }),
      ...(definition.multipleWriters && { "skein.placement.writers": "multiple" }),
      ...(definition.trial === false && { "skein.update.trial": "false" }),
      ...(after && { "skein.after": after }),
      ...(definition.label && Object.fromEntries([definition.label.split("=")])),
    },
    Mode: modes[mode ?? "replicated"],
    TaskTemplate: {
      ContainerSpec: {
        Image,
        Args: definition.serves ? [program, definition.serves] : [program],
        Env: [
          `RELEASE=${definition.release ?? 0}`,
          ...(definition.neverListens ? [NEVER_LISTENS] : []),
          ...(definition.database ? [RUNS_SERVER] : []),
        ],
        Mounts: Mounts.length > 0 && definition.readsHostPath ? [...Mounts, hostPath] : Mounts,
        StopGracePeriod: nanoseconds(grace),
        ...(definition.healthCheck && { Healthcheck: { Test: ["CMD", "check"] } }),
        ...(definition.secret && { Secrets: [{ SecretID: secret.ID, SecretName: secret.Name, File: file }] }),
      },
      RestartPolicy: restartPolicyOf(definition),
      Resources: definition.reserve && { Reservations: reservations[definition.reserve] },
      Placement: {
        Constraints: definition.constraint && [definition.constraint],
        MaxReplicas: mode ? 0 : definition.maxPerNode,
        ...(definition.spreadOverZones && { Preferences: [{ Spread: { SpreadDescriptor: "node.labels.zone" } }] }),
        Platforms: definition.platform && [{ OS: "linux", Architecture: definition.platform }],
      },
      ...(definition.network && { Networks: [{ Target: definition.network === "host" ? "host" : "backend" }] }),
    },
    EndpointSpec: port && { Ports: [{ TargetPort: 80, PublishMode: port, PublishedPort: port === "host" ? 8080 : 0 }] },
    ...(!isJob(definition) && {
      UpdateConfig: updateConfigOf(definition),
      RollbackConfig: updateConfigOf(rollbackOf(definition)),
    }),
  };
}

/** A backup or a restore. */
export interface VolumeJob {
  readonly access: JobAccess;
  readonly program: ProgramName;
  readonly volume: string;
  readonly writesNothing?: boolean | undefined;
  readonly labels?: Record<string, string>;
}

export const consentLabels = { "skein.volume.empty": "allow", "skein.volume.nested": "discard" };

export const JOB = "job";
export const JOB_IMAGE = `${REGISTRY}/backup:latest`;

export function jobSpecOf({ access, program, volume, labels, writesNothing }: VolumeJob) {
  const Mounts = [{ Type: "volume", Source: volume, Target: "/data", ReadOnly: access !== "replace" }];
  return {
    Name: JOB,
    Labels: { "skein.volume.access": access, ...labels },
    Mode: { ReplicatedJob: { MaxConcurrent: 1, TotalCompletions: 1 } },
    TaskTemplate: {
      ContainerSpec: { Image: JOB_IMAGE, Args: [program], Env: writesNothing ? [WRITES_NOTHING] : [], Mounts },
      RestartPolicy: { Condition: "none" },
    },
  };
}
