/** The swarm's objects as flat JSON rows, as `skein watch` sends them. Field names are a stable interface. */
import type { JobRunView, JobView } from "../../swarm/manager/deciding/jobs/types.ts";

export type { JobRunView, JobView };

export interface ServiceRow {
  readonly id: string;
  readonly name: string;
  /** "" if the service is not part of a stack. */
  readonly stack: string;
  readonly mode: "replicated" | "global" | "replicated job" | "global job";
  readonly running: number;
  readonly wanted: number;
  /** The completed tasks of a job's current run, or the replicas that exited with 0 and are not restarted. */
  readonly completed: number;
  readonly job?: JobView;
  /** Set from `skein compose stop` until the next start. `wanted` is then 0. */
  readonly stopped?: boolean;
  /** Set for the temporary service of `skein compose run`. */
  readonly oneOff?: boolean;
  readonly image: string;
  readonly networks: readonly { readonly id: string; readonly name: string; readonly vip: string }[];
  readonly ports: readonly PortRow[];
  /**
   * Number of tasks that failed within the last hour, including tasks that have left the task history. Failures of a
   * replaced version do not count.
   */
  readonly failures: number;
  /** The error of the latest of these failures, while the task history has it. */
  readonly lastFailure?: string;
  /** Why fewer tasks than desired are running; "" if all are, or if no reason was reported. */
  readonly why: string;
  readonly verdict: ServiceVerdict;
  readonly update: { readonly state: string; readonly message: string };
  /** Absent if the service is not pinned and has no stateful task. */
  readonly data?: "pinned" | "unpinned";
  /** Where the tasks of a pinned service have anonymous volumes, which no pin covers. */
  readonly anonymousPaths?: readonly string[];
  readonly dataWait?: DataWaitRow;
  /** The IDs of the unavailable nodes, and the names of the prerequisites, that its missing tasks wait for. */
  readonly waitsFor?: { readonly nodes: readonly string[]; readonly services: readonly string[] };
  /** The object's version, which updates require. */
  readonly version: number;
  readonly canRollBack: boolean;
  /** Set for a job with zero replicas, which runs only on request. */
  readonly isIdleJob?: boolean;
  readonly updatedAt: number;
  /**
   * The images to which the current and the previous spec are pinned, one per platform. A spec is pinned to a manager's
   * local image if no registry had its tag.
   */
  readonly pinnedImages?: Readonly<Record<"current" | "previous", readonly PinnedImageRow[]>>;
}

export type VerdictCause =
  | "done"
  | "starting"
  | "proving"
  | "completing"
  | "prerequisite"
  | "blocked"
  | "rolling-back"
  | "rolled-back"
  | "update-paused"
  | "rollback-paused"
  | "crashing"
  | "rerunning"
  | "stopped"
  | "job-failed";

/** The outcome of a service's latest deploy. */
export interface ServiceVerdict {
  /** `ready` means that the spec runs in every slot and has passed its trial, or that nothing is left to run. */
  readonly state: "ready" | "pending" | "failed";
  readonly cause: VerdictCause;
  /** The cause in words. */
  readonly summary: string;
  /** A task's error, or what the deploy waits for; "" if nothing was reported. */
  readonly reason: string;
  /** The ID of the task whose log may say more. */
  readonly failedTask?: string;
  /** Set while the trial keeps the deploy from other slots. It names the way forward. */
  readonly heldBack?: string;
  /** How many of the `wanted` slots run the service's spec, or have completed with it. */
  readonly done: number;
  readonly wanted: number;
  /** The running tasks by image, and by whether they come from the latest deploy. */
  readonly serving: readonly { readonly image: string; readonly latest: boolean; readonly tasks: number }[];
}

export interface NamedVerdict extends ServiceVerdict {
  readonly id: string;
  readonly name: string;
  /** Identifies the deployed version. It changes whenever the service's tasks must run something different. */
  readonly version: string;
  /** Set from `skein compose stop` until the next start. */
  readonly stopped?: boolean;
  /** The pause between the batches of its update. */
  readonly delayMs: number;
}

export interface VerdictList {
  readonly services: readonly NamedVerdict[];
}

/** A pinned slot that waits because its data is on `node`. */
export interface DataWaitRow {
  readonly slot: number;
  readonly node: string;
  /** Set if another node has the same name. */
  readonly nodeId?: string;
  /**
   * With `update`, the slot keeps its previous version. Otherwise it is down: the node is drained or paused
   * (`inactive`), `excluded` by a constraint or `lost`, or the slot is `held` for a restore.
   */
  readonly cause: "update" | "inactive" | "excluded" | "lost" | "held";
}

export interface PinnedImageRow {
  readonly id: string;
  readonly platform: string;
  /** The name of the manager that had the image. */
  readonly node: string;
}

export interface PortRow {
  readonly protocol: string;
  readonly published: number;
  readonly target: number;
  readonly mode: "ingress" | "host";
}

export interface TaskRow {
  readonly id: string;
  readonly service: string;
  readonly serviceName: string;
  /** 0 in global mode. */
  readonly slot: number;
  readonly node: string;
  readonly nodeName: string;
  readonly state: string;
  readonly desired: string;
  readonly message: string;
  readonly error: string;
  readonly exitCode: number;
  /** When it entered its state, and when it was created, in milliseconds since the epoch. */
  readonly since: number;
  readonly created: number;
  readonly image: string;
  readonly container: string;
  readonly addresses: readonly { readonly network: string; readonly address: string }[];
  readonly ports: readonly PortRow[];
  /** The task matches its service's current spec. */
  readonly current: boolean;
  /** For a job's task: the number of its run. */
  readonly run?: number;
}

export interface NodeRow {
  readonly id: string;
  readonly name: string;
  readonly address: string;
  readonly role: "leader" | "manager" | "worker";
  readonly state: string;
  readonly message: string;
  readonly availability: string;
  /** Only for managers, and absent while one joins. */
  readonly reachable?: boolean;
  readonly engine: string;
  /** True for Skein, false for Docker Engine. */
  readonly skein: boolean;
  readonly tasks: { readonly running: number; readonly wanted: number };
  /** In nanoCPUs, and bytes. */
  readonly cpus: { readonly reserved: number; readonly total: number };
  readonly memory: { readonly reserved: number; readonly total: number };
  readonly labels: Readonly<Record<string, string>>;
  readonly version: number;
  /** The blocked data paths from or to this node, by node name; absent if there are none. */
  readonly blockedPaths?: readonly {
    readonly from: string;
    readonly to: string;
    /** False if only the round trip is known to fail. */
    readonly isDirected?: boolean;
    readonly encryption?: string;
  }[];
}

export interface NetworkRow {
  readonly id: string;
  readonly name: string;
  readonly stack: string;
  readonly driver: string;
  readonly ingress: boolean;
  readonly internal: boolean;
  readonly attachable: boolean;
  readonly subnets: readonly string[];
  readonly vni: string;
  /** The ids of the attached services. */
  readonly services: readonly string[];
}
