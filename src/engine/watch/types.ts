/**
 * The types of `GET /skein/v1/watch`, which streams state changes as JSON Lines. Each topic is a table of rows with
 * ids. Field names are a stable interface. Rows contain no secrets, environment variables or service labels other than
 * the stack's.
 */
import type { Flow, FlowReport } from "../../base/policy/flows.ts";

export interface EngineWatch {
  /**
   * Yields the full table of each topic, then its changes until the signal aborts. Changes are batched and coalesced
   * per row. A reader that is far behind gets the full table again. Throws for an unknown topic.
   */
  open(topics: readonly string[], signal: AbortSignal): AsyncIterable<WatchLine>;
}

export interface WatchLine<Row extends { readonly id: string } = { readonly id: string }> {
  readonly look: string;
  /** A sequence number that increases with each line of a topic. */
  readonly at: number;
  /** Replaces the whole table. */
  readonly all?: readonly Row[];
  /** Rows that were added or changed. */
  readonly set?: readonly Row[];
  /** Ids of rows that were removed. */
  readonly gone?: readonly string[];
}

/** The row type of each topic. `tasks:SERVICE`, `traffic:SERVICE` and `node:NODE` take a name or id. */
export interface WatchRows {
  now: Summary | Finding;
  services: ServiceRow;
  nodes: NodeRow;
  networks: NetworkRow;
  placement: PlacementRow;
  containers: ContainerRow;
  /** This host only. */
  load: UsageRow;
  /** This host and each of its running containers. */
  usage: UsageRow;
  /** The service's containers on this host. */
  traffic: TrafficRow;
  /** Also `flows:SERVICE`. The whole swarm on a manager. */
  flows: FlowRow;
  tasks: TaskRow;
  node: TaskRow;
}

/** A flow of the flow log, or the row `status`. */
export type FlowRow =
  | (Flow & { readonly id: string })
  | ({ readonly id: "status" } & Pick<FlowReport, "lost" | "warnings">);

/** The current traffic between a service's containers and one group of peers. */
export interface TrafficRow {
  readonly id: string;
  /** The direction of the connections: the service `calls`, or is `called`. */
  readonly way: "calls" | "called";
  /** "" if the peer is on none of the service's overlay networks. */
  readonly network: string;
  /** "" if the peer's address belongs to no service. */
  readonly service: string;
  /** New connections per second. */
  readonly opened: number;
  /** Open TCP connections. */
  readonly open: number;
  /** Bytes per second, from and to the service. */
  readonly sent: number;
  readonly received: number;
}

/** The current resource usage of the host or one of its containers. */
export interface UsageRow {
  /** "host", or the container's id. */
  readonly id: string;
  /** "" for a standalone container. */
  readonly task: string;
  /** In nanoCPUs. */
  readonly cpu: number;
  /** Memory usage without reclaimable cache, and its limit, in bytes. */
  readonly memory: number;
  readonly limit: number;
  /** Bytes per second. For the host, the sum over its containers; 0 in the `load` topic. */
  readonly received: number;
  readonly sent: number;
}

/** The response of `GET /skein/v1/usage`. */
export interface HostUsageHistory {
  /** The period that the history covers once the daemon has run for that long. */
  readonly spanMs: number;
  /** The host's capacity, in nanoCPUs and bytes. */
  readonly cpuTotal: number;
  readonly memoryTotal: number;
  /**
   * Oldest first. Times are ages, which do not depend on the host's clock. `cpu` is the average since the previous sample,
   * in nanoCPUs.
   */
  readonly samples: readonly { readonly ageMs: number; readonly cpu: number; readonly memory: number }[];
}

/** The overall status of this engine and its swarm. */
export interface Summary {
  readonly id: "summary";
  readonly host: string;
  readonly version: string;
  /** "inactive", "active", "pending", "error", "locked". */
  readonly swarm: string;
  readonly role: "leader" | "manager" | "worker" | "none";
  readonly nodeId: string;
  /** This node's address as the managers know it; "" on other nodes. */
  readonly address: string;
  readonly managers: readonly string[];
  readonly containers: { readonly running: number; readonly total: number };
  /** This and the following fields are present on managers only. */
  readonly services?: { readonly well: number; readonly total: number };
  readonly tasks?: { readonly running: number; readonly wanted: number };
  readonly nodes?: { readonly ready: number; readonly total: number };
}

export type CheckName =
  | "nodes"
  | "quorum"
  | "manager-port"
  | "gossip"
  | "data-path"
  | "mtu"
  | "certificates"
  | "clocks"
  | "disks"
  | "versions"
  | "services"
  | "listeners"
  | "volumes"
  | "kernel"
  | "packages"
  | "host";

/** A problem that needs attention. */
export interface Finding {
  readonly id: string;
  /** The check of `skein doctor` that reports it. */
  readonly check: CheckName;
  readonly kind: "service" | "node" | "host" | "swarm";
  /** The id of the affected service or node; otherwise "". */
  readonly about: string;
  readonly name: string;
  /** `bad`: something does not work. `warn`: it works, but has no redundancy or needs an operator's action. */
  readonly level: "bad" | "warn";
  readonly what: string;
  /** The reason that the engine reported. */
  readonly why: string;
  /** What to do about it. Commands are in backquotes. */
  readonly remedy: string;
}

export interface ServiceRow {
  readonly id: string;
  readonly name: string;
  /** "" if the service is not part of a stack. */
  readonly stack: string;
  readonly mode: "replicated" | "global" | "replicated job" | "global job";
  readonly running: number;
  readonly wanted: number;
  /** For jobs only. */
  readonly completed: number;
  readonly image: string;
  readonly networks: readonly { readonly id: string; readonly name: string; readonly vip: string }[];
  readonly ports: readonly PortRow[];
  /** Tasks that failed within the last hour, including those that have left the task history. */
  readonly failures: number;
  /** Why fewer tasks than desired are running; "" if all are, or if no reason was reported. */
  readonly why: string;
  readonly update: { readonly state: string; readonly message: string };
  /** The object's version, which updates require. */
  readonly version: number;
  readonly canRollBack: boolean;
  readonly updatedAt: number;
  /** The managers' images that the current and the previous spec use, if no registry had their tag; one per platform. */
  readonly pinnedImages?: Readonly<Record<"current" | "previous", readonly PinnedImageRow[]>>;
}

export interface PinnedImageRow {
  readonly id: string;
  readonly platform: string;
  /** The name of the manager that had it. */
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
}

export interface NodeRow {
  readonly id: string;
  readonly name: string;
  readonly address: string;
  readonly role: "leader" | "manager" | "worker";
  readonly state: string;
  readonly message: string;
  readonly availability: string;
  /** For managers only. */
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

/**
 * A node row lists one service number per task; a service row defines that number. The row `unplaced` has the
 * unscheduled tasks.
 */
export type PlacementRow =
  | {
      readonly id: string;
      readonly running: readonly number[];
      /** Tasks that should be running there but are not. */
      readonly waiting: readonly number[];
    }
  | {
      readonly id: string;
      readonly service: number;
      readonly name: string;
      /** Some of its tasks failed within the last hour. */
      readonly fails: boolean;
      /** Why some of its tasks are not running; "" if all are, or if no reason was reported. */
      readonly why: string;
    };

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

/** A container on this host, whether standalone or a task's. */
export interface ContainerRow {
  readonly id: string;
  readonly name: string;
  readonly image: string;
  readonly state: string;
  readonly health: string;
  readonly exitCode: number;
  /** Milliseconds since the epoch. */
  readonly since: number;
  /** "" for a standalone container. */
  readonly task: string;
  readonly networks: readonly string[];
}
