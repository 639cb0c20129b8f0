/**
 * The types of `GET /skein/v1/watch`, which streams state changes as JSON Lines. Each topic is a table of rows with
 * ids. Field names are a stable interface. Rows contain no secrets, environment variables or service labels other than
 * the stack's.
 */

import type { Flow, FlowReport } from "../../base/policy/flows.ts";
import type { DataDisk } from "../../engine/disk-pressure.ts";
import type { Finding } from "../health/types.ts";
import type { NetworkRow, NodeRow, ServiceRow, TaskRow } from "../rows/types.ts";

export interface EngineWatch {
  /**
   * Yields the full table of each topic, then its changes until the signal aborts. Changes are batched and coalesced
   * per row. A reader that is far behind gets the full table again. Throws for an unknown topic.
   */
  open(topics: readonly string[], signal: AbortSignal): AsyncIterable<WatchLine>;
}

export interface WatchLine<Row extends { readonly id: string } = { readonly id: string }> {
  readonly topic: string;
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
  summary: Summary | Finding;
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
  (Flow & { readonly id: string }) | ({ readonly id: "status" } & Pick<FlowReport, "lost" | "warnings">);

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
  /** For the host: the fullest file system of its data root. */
  readonly disk?: DataDisk | undefined;
}

/** The response of `GET /skein/v1/usage`. */
export interface HostUsageHistory {
  /** The fullest file system of the data root. */
  readonly disk?: DataDisk | undefined;
  /** The period that the history covers once the daemon has run for that long. */
  readonly spanMs: number;
  /** The host's capacity, in nanoCPUs and bytes. */
  readonly cpuTotal: number;
  readonly memoryTotal: number;
  /**
   * Oldest first. Times are ages, which do not depend on the host's clock. `cpu` is the average since the previous
   * sample, in nanoCPUs.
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
  readonly services?: { readonly well: number; readonly down: number; readonly total: number };
  readonly tasks?: { readonly running: number; readonly wanted: number };
  readonly nodes?: { readonly ready: number; readonly total: number };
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
