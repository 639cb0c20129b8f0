/**
 * The JSON of `skein show`: a snapshot of this host's network state and of what it knows about the swarm. It contains
 * no secrets. Field names are a stable interface.
 */
import type {
  BackendView,
  GossipView,
  NamespaceDifferences,
  NetworkInfo,
  PortInfo,
  RefusedTunnels,
  ServiceInfo,
} from "../../network/inspect/types.ts";
import type { StatefulSlotView } from "../../swarm/volumes/slot-views.ts";
import type { Finding, HostProblem } from "../health/types.ts";
import type { ServiceCounts } from "../rows/degraded.ts";

export interface Views {
  status(): Promise<StatusView>;
  networks(): Promise<ShownNetwork[]>;
  /** Finds a network by name, id or id prefix. Throws if it is unknown, or a swarm network that is not on this node. */
  network(ref: string): Promise<NetworkInfo>;
  gossip(): NamedGossip;
  services(): ServiceView[];
  service(ref: string): ServiceView;
  /** `port`: "8080" or "8080/udp". */
  ports(port?: string): PortView[];
}

export interface StatusView {
  readonly host: {
    readonly name: string;
    readonly version: string;
    readonly kernel: string;
    readonly startedAt: string;
    readonly containers: { readonly running: number; readonly total: number };
  };
  readonly swarm: {
    readonly state: string;
    readonly role: "leader" | "manager" | "worker" | "none";
    readonly nodeId: string;
    readonly address: string;
    /** The source address of VXLAN traffic, such as "192.0.2.1:4789". */
    readonly dataPath: string;
    readonly error: string;
    readonly managers: readonly string[];
    /** On managers only. */
    readonly nodes?: readonly ShownNode[];
  };
  readonly gossip?: {
    readonly health: number;
    readonly alive: number;
    readonly suspect: number;
    readonly dead: number;
    readonly keys: number;
  };
  readonly networks: { readonly overlay: number; readonly local: number; readonly endpoints: number };
  readonly kernel: {
    readonly namespaces: number;
    readonly differences: readonly NamespaceDifferences[];
    readonly repairs: { readonly total: number; readonly byKind: Readonly<Record<string, number>> };
  };
  readonly paths: readonly { readonly host: string; readonly mtu: number | null; readonly expected: number }[];
  /** VXLAN packets that this host dropped. */
  readonly refusedTunnels?: RefusedTunnels;
  /** On managers only. */
  readonly services?: ServiceCounts;
  /** The current findings, with causes before their effects. */
  readonly findings: readonly Finding[];
  /** Problems that need attention, as messages. */
  readonly warnings: readonly string[];
  /** The warnings that concern only this host, with their severity and remedy. */
  readonly problems: readonly HostProblem[];
}

export interface ShownNode {
  readonly id: string;
  readonly hostname: string;
  readonly address: string;
  readonly role: "leader" | "manager" | "worker";
  readonly state: string;
  readonly availability: string;
  readonly reachable?: boolean;
  /** Set for a node that has been demoted. */
  readonly wasManager?: boolean;
  readonly engine: string;
}

export interface ShownNetwork {
  readonly id: string;
  readonly name: string;
  readonly driver: string;
  readonly scope: string;
  readonly subnets: readonly string[];
  readonly vnis: readonly number[];
  readonly mtu?: number;
  readonly here: number;
  readonly elsewhere: number;
  readonly hosts: number;
  readonly differences: number;
  readonly repairs: number;
}

export interface NamedGossip extends Omit<GossipView, "members"> {
  readonly members: readonly (GossipView["members"][number] & { readonly hostname: string })[];
}

export interface ServiceView extends Omit<ServiceInfo, "networks"> {
  readonly networks: readonly (Omit<ServiceInfo["networks"][number], "backends"> & {
    readonly backends: readonly (BackendView & { readonly hostname: string })[];
  })[];
  /** The service's stateful slots, without the old copies of their volumes. On managers only. */
  readonly slots?: readonly StatefulSlotView[];
  /** The service's tasks that should be running. On managers only. */
  readonly tasks?: readonly {
    readonly id: string;
    readonly name: string;
    readonly node: string;
    readonly state: string;
    readonly message: string;
    /** Whether this node lists the task as a backend. */
    readonly announced: boolean;
  }[];
}

export type PortView = PortInfo & {
  /** Names of local containers by id, and of nodes by address. */
  readonly names: Readonly<Record<string, string>>;
};

/** The dry-run result of a service or node change: `POST /skein/v1/services/ID/plan`. */
export interface PlanView {
  /** Number of tasks that keep running unchanged. */
  readonly stay: number;
  /** The first steps. Tasks that cannot be scheduled come first. */
  readonly steps: readonly {
    readonly service: string;
    /** 0 in global mode. */
    readonly slot: number;
    /** The names of the task's old and new node; "" for none. */
    readonly from: string;
    readonly to: string;
    readonly what: "starts" | "stops" | "is replaced" | "moves";
    /** Why the task cannot be scheduled. */
    readonly why: string;
    /** Set if the task moves away from a local volume. */
    readonly warning?: string;
    /** The old task stops although the new one cannot be scheduled. */
    readonly staysDown?: boolean;
  }[];
  /** Number of steps of each kind that have `staysDown`; absent if there are none. */
  readonly down?: Readonly<Record<string, number>>;
  /** The data that a service's new tasks would no longer see; absent if there is none. */
  readonly leftData?: readonly string[];
  /** The warnings that the update of a service would return; absent if there are none. */
  readonly warnings?: readonly string[];
  /** The pinned slots whose update waits until they are moved or released. `stay` includes their tasks. */
  readonly waiting?: readonly { readonly task: string; readonly reason: string }[];
  /**
   * Set if a stop-first update changes the image, and each old task runs until its replacement's node has the image.
   */
  readonly fetchesFirst?: boolean;
  /** Why the update would wait, with an old task still running: no node can take the new one. */
  readonly blockedBy?: string;
  /** The change ends the service's pin. */
  readonly unpins?: boolean;
  /** Tasks that move away from a local volume; absent if none does. */
  readonly leaveVolumes?: number;
  /** Number of steps of each kind. */
  readonly counts: Readonly<Record<string, number>>;
  /** Number of tasks that cannot be scheduled. */
  readonly nowhere: number;
  /** How many tasks are replaced at a time; 0 means all. */
  readonly parallelism: number;
  readonly startFirst: boolean;
  /** Present if the number of managers changes. */
  readonly managers?: {
    readonly before: { readonly total: number; readonly mayFail: number };
    readonly after: { readonly total: number; readonly mayFail: number };
  };
}

/** A line of `GET /skein/v1/logs`. */
export interface LogRow {
  /** Milliseconds since the epoch, with fractions. */
  readonly time: number;
  readonly stream: "stdout" | "stderr";
  readonly service: string;
  readonly slot: number;
  readonly task: string;
  /** The task's container is gone, and the line is from the log that its node has retained. */
  readonly isRemoved?: boolean;
  readonly node: string;
  readonly line: string;
}

/** A `warning` says that lines are missing, and a `note` that some may be. */
export type LogDocument =
  LogRow | { readonly warning: string; readonly nodeId?: string } | { readonly note: string; readonly nodeId?: string };

/** A service after `pin` or `unpin`. */
export interface ServicePinView {
  readonly service: string;
  /** What pins the service; empty if it is not pinned. */
  readonly pinnedBy: readonly ("command" | "label" | "default")[];
  readonly pins: ReleaseView["released"];
  /** Set if several writers were declared safe, by the command or the label. */
  readonly multipleWriters?: boolean;
  readonly warnings: string[];
}

/** The volume pins that a release removed. `source`: a volume's name or a bind mount's path. */
export interface ReleaseView {
  readonly released: readonly {
    readonly service: string;
    readonly slot: number;
    readonly source: string;
    readonly node: string;
  }[];
}
