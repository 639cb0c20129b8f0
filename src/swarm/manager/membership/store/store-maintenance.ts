/**
 * Manages the space of this manager's etcd database: compacts and defragments it as it fills, and warns users early. A
 * full store refuses new objects but still allows removals. etcd itself would refuse all writes, including removals,
 * until an operator used etcdctl, so its quota includes a reserve that users cannot reach, and its NOSPACE alarm is
 * cleared once there is space.
 */
import { AlarmRequest_AlarmAction, AlarmType, type StatusResponse } from "#proto/etcd/rpc_pb.js";
import type { Clock } from "../../../../base/time/clock.ts";
import { type SkeinError, unavailable } from "../../../../base/errors.ts";
import { grpcCodeOf, status as grpcStatus } from "../../../../base/grpc/grpc.ts";
import type { Logger } from "../../../../base/log.ts";
import type { EtcdClient } from "../../../store/etcd/client.ts";
import { QUOTA_BYTES } from "../../../store/etcd/supervisor.ts";
import { ReconcileLoop } from "../../common/loop.ts";

const POLL_INTERVAL_MS = 60_000;
/** The delay between managers: etcd serves no requests while it defragments. */
const STAGGER_MS = 5_000;
const CALL_MS = 120_000;

export interface StoreMaintenanceOptions {
  readonly client: () => EtcdClient;
  /** This manager's index among all managers. */
  readonly turn: () => number;
  /** etcd's quota. Users may fill half of it. */
  readonly quotaBytes?: number;
  readonly clock: Clock;
  readonly log: Logger;
}

type Use = Pick<StatusResponse, "dbSize" | "dbSizeInUse">;

/** The maintenance steps for a database of this size. This function is pure. */
export function stepsFor({ dbSize, dbSizeInUse }: Use, limit: number, alarm: boolean): ("compact" | "defragment")[] {
  const size = Number(dbSize);
  const used = Number(dbSizeInUse);
  if (alarm || used >= 0.75 * limit) return ["compact", "defragment"];
  return size >= 0.5 * limit && used < 0.5 * size ? ["defragment"] : [];
}

const gib = (bytes: number): string => `${(bytes / 2 ** 30).toFixed(1)} GiB`;

export class StoreMaintenance {
  readonly #options: StoreMaintenanceOptions;
  readonly #loop: ReconcileLoop;
  readonly #closing = new AbortController();
  readonly #limit: number;
  #used = 0;
  /** The database size after the last defragmentation. */
  #defragmentedSize = 0;

  constructor(options: StoreMaintenanceOptions) {
    this.#options = options;
    this.#limit = (options.quotaBytes ?? QUOTA_BYTES) / 2;
    const { clock, log } = options;
    this.#loop = new ReconcileLoop({
      name: "swarm store maintenance",
      clock,
      log,
      debounceMs: 0,
      work: () => this.check(),
    });
    this.#loop.mark();
  }

  close(): void {
    this.#closing.abort(new Error("the manager is stopping"));
    this.#loop.close();
  }

  /** The warning for `docker info` once the store is 75% full. */
  get warning(): string | undefined {
    if (this.#used < 0.75 * this.#limit) return undefined;
    const share = Math.round((100 * this.#used) / this.#limit);
    return `WARNING: the swarm store is ${share}% full (${gib(this.#used)} of ${gib(this.#limit)}): remove configs, secrets and services that are not needed`;
  }

  /** The error for new objects while the store is full; otherwise undefined. */
  get refusal(): SkeinError | undefined {
    if (this.#used < this.#limit) return undefined;
    return unavailable(
      `the swarm store is full (${gib(this.#limit)}): remove configs, secrets or services that are not needed`,
    );
  }

  /** Checks the database size and runs the necessary maintenance. */
  async check(): Promise<void> {
    const { client, log, turn } = this.#options;
    this.#loop.markIn(POLL_INTERVAL_MS + turn() * STAGGER_MS);
    const call = { timeoutMs: CALL_MS, signal: this.#closing.signal };
    const status = await client().maintenance.status({}, call);
    const memberID = status.header?.memberId ?? 0n;
    const { alarms } = await client().maintenance.alarm({ action: AlarmRequest_AlarmAction.GET }, call);
    const alarm = alarms.some((raised) => raised.memberID === memberID && raised.alarm === AlarmType.NOSPACE);
    this.#used = Number(status.dbSizeInUse);
    const steps = stepsFor(status, this.#limit, alarm);
    // Do not defragment every minute if the database is full of live data.
    const grown = Number(status.dbSize) > 1.05 * this.#defragmentedSize;
    if (steps.length === 0 || !(alarm || grown)) return;
    if (steps.includes("compact")) await this.#compact(status.header?.revision ?? 0n);
    await client().maintenance.defragment({}, call);
    const after = await client().maintenance.status({}, call);
    this.#used = Number(after.dbSizeInUse);
    this.#defragmentedSize = Number(after.dbSize);
    log.info("defragmented the swarm store", { before: Number(status.dbSize), after: Number(after.dbSize) });
    if (this.warning) log.warn("the swarm store is almost full", { usedBytes: this.#used, limitBytes: this.#limit });
    if (!alarm || Number(after.dbSize) >= this.#limit * 1.9) return;
    const off = { action: AlarmRequest_AlarmAction.DEACTIVATE, memberID, alarm: AlarmType.NOSPACE };
    await client().maintenance.alarm(off, call);
    log.info("cleared etcd's NOSPACE alarm; writes are accepted again");
  }

  async #compact(revision: bigint): Promise<void> {
    const call = { timeoutMs: CALL_MS, signal: this.#closing.signal };
    try {
      await this.#options.client().kv.compact({ revision, physical: true }, call);
    } catch (error) {
      // Another manager has already compacted this revision.
      if (grpcCodeOf(error) !== grpcStatus.OUT_OF_RANGE) throw error;
    }
  }
}
