/** A scenario is plain data, so that a shrunk one can be pasted into a test. */
import type { Outage } from "../cluster/host.ts";
import type { Definition, JobAccess, ProgramName, ServiceName } from "./workload.ts";

export type ServiceOperation = { readonly service: ServiceName } & (
  | { readonly do: "edit and deploy"; readonly change: Definition }
  | { readonly do: "scale"; readonly replicas: number }
  /** `update --image` sends no credentials. */
  | { readonly do: "change the volume" | "rebuild and deploy" | "rebuild and update --image" | "build without pushing" }
  | { readonly do: "update --force" | "rollback" | "remove" | "pin" | "unpin" }
  /** In the stack file, which is then deployed. */
  | {
      readonly do: "rename";
      readonly to: ServiceName;
      readonly prune?: boolean;
      readonly changesVariable?: boolean;
      readonly changesImage?: boolean;
    }
  /** Of the volumes that the service has in the stack file, on every host on which no container uses them. */
  | { readonly do: "volume rm" }
  | { readonly do: "release"; readonly slot?: number; readonly hold?: boolean }
  /** These concern the volume of slot 1. Without `to`, the swarm chooses the node. */
  | { readonly do: "move"; readonly to?: string }
  | {
      readonly do: "run a job";
      readonly access: JobAccess;
      readonly program?: ProgramName;
      readonly writesNothing?: boolean;
      readonly consents?: boolean;
    }
  /** As with `skein compose`. */
  | { readonly do: "stop" | "start" | "restart" }
  | { readonly do: "restore an old copy" }
  /** To the host that its pin names, which may have rejoined. */
  | { readonly do: "repin" }
);

export type Operation =
  | ServiceOperation
  /** The first part of `skein node drain --move-volumes`, for one slot. */
  | { readonly do: "move volumes off"; readonly host: string; readonly consents?: boolean }
  | { readonly do: "drain"; readonly host: string; readonly deadline?: number }
  | { readonly do: "pause" | "activate" | "change zone" | "prune" | "keep pruning"; readonly host: string }
  /** `announced`: the managers hear that it leaves. */
  | { readonly do: "rejoin"; readonly host: string; readonly announced?: boolean }
  /** A worker rejoins with copies of this host's volumes. */
  | { readonly do: "clone"; readonly host: string }
  /** With `gap`, the services come in any order, that many seconds apart. */
  | { readonly do: "deploy" | "deploy the first file"; readonly prune?: boolean; readonly gap?: number }
  /** Uses one of the commands or labels that a waiting task names. */
  | { readonly do: "follow the advice"; readonly choice?: number }
  | { readonly do: "stack rm" | "cancel the move" | "edit all and deploy" | "change the secret and deploy" }
  | { readonly do: "switch manager" | "rebalance" | "back up" | "restore" };

export type Fault =
  | { readonly fault: Outage | "delay" | "stall" | "late timers"; readonly host: string; readonly seconds: number }
  /** The host's containers die, and its pinned volumes are bare mount points for that time. */
  | { readonly fault: "late disk"; readonly host: string; readonly seconds: number }
  | { readonly fault: "reset" | "container crash"; readonly host: string }
  | { readonly fault: "registry refuses" | "registry hangs" | "slow store"; readonly seconds: number }
  | { readonly fault: "leader change" };

/** How a version fails once it has stopped working. Without a health check, one that is never healthy exits. */
export type Breakage = "exits" | "exits with 0" | "is never healthy";

/** A change of the world that a service's processes depend on. It is no fault of the swarm, and excuses nothing. */
export type OutsideChange = { readonly service: ServiceName } & (
  | { readonly outside: "the old versions stop working"; readonly how?: Breakage }
  | { readonly outside: "the new version starts to work" }
  | { readonly outside: "a dependency is down"; readonly seconds: number }
  /** Without `seconds`, it stays sick. */
  | { readonly outside: "a node is sick"; readonly host: string; readonly seconds?: number }
);

/**
 * `wait` is the number of seconds until the next step; `DEFAULT_WAIT_S` if absent. A service's name as the `host` means a
 * host on which that service runs.
 */
export type Step = (Operation | Fault | OutsideChange) & { readonly wait?: number };

export const DEFAULT_WAIT_S = 15;

export interface Scenario {
  /** Decides IDs, latencies and the errors of timers. */
  readonly seed: number;
  /** The stack file. It is deployed before the first step. */
  readonly stack: Partial<Record<ServiceName, Definition>>;
  readonly secondWorker?: boolean;
  /** This host's wall clock is two minutes ahead. */
  readonly fastClock?: string;
  /** `--task-history-limit`; Docker's default of 5 if absent. */
  readonly historyLimit?: number;
  readonly steps: readonly Step[];
}
