/**
 * Keeps room in this manager's copy of the store: history goes when it fills up, free pages go back to the disk, users are
 * warned early, and what is full takes nothing new while everything can still be removed. etcd itself would refuse every
 * write, removals too, until somebody with its tools came by: it gets a quota with a reserve that users do not reach, and
 * its alarm is switched off again when there is room.
 */
import { AlarmRequest_AlarmAction, AlarmType, type StatusResponse } from "#proto/etcd/rpc_pb.js";
import type { Clock } from "../../base/time/clock.ts";
import { type SkeinError, unavailable } from "../../base/errors.ts";
import { grpcCodeOf, status as grpcStatus } from "../../base/grpc/grpc.ts";
import type { Logger } from "../../base/log.ts";
import type { EtcdClient } from "../store/etcd/client.ts";
import { QUOTA_BYTES } from "../store/etcd/supervisor.ts";
import { ReconcileLoop } from "./loop.ts";

const LOOK_MS = 60_000;
/** Between two managers: who writes his database anew answers nobody meanwhile. */
const APART_MS = 5_000;
const CALL_MS = 120_000;

export interface StoreMaintenanceOptions {
  readonly client: () => EtcdClient;
  /** This manager's place among all. */
  readonly turn: () => number;
  /** etcd's. Users may fill half of it. */
  readonly quotaBytes?: number;
  readonly clock: Clock;
  readonly log: Logger;
}

type Use = Pick<StatusResponse, "dbSize" | "dbSizeInUse">;

/** What to do about a store of this size. Pure. */
export function stepsFor({ dbSize, dbSizeInUse }: Use, limit: number, alarm: boolean): ("compact" | "defragment")[] {
  const [size, used] = [Number(dbSize), Number(dbSizeInUse)];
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
  /** What the database measured when it was last written anew. */
  #least = 0;

  constructor(options: StoreMaintenanceOptions) {
    this.#options = options;
    this.#limit = (options.quotaBytes ?? QUOTA_BYTES) / 2;
    const { clock, log } = options;
    this.#loop = new ReconcileLoop({
      name: "room in the swarm store",
      clock,
      log,
      debounceMs: 0,
      work: () => this.look(),
    });
    this.#loop.mark();
  }

  close(): void {
    this.#closing.abort(new Error("the manager stops"));
    this.#loop.close();
  }

  /** For `docker info`. */
  get warning(): string | undefined {
    if (this.#used < 0.75 * this.#limit) return undefined;
    const share = Math.round((100 * this.#used) / this.#limit);
    return `WARNING: the swarm store is ${share}% full (${gib(this.#used)} of ${gib(this.#limit)}): remove configs, secrets and services that are not needed`;
  }

  /** Why nothing new is taken; undefined while there is room. */
  get refusal(): SkeinError | undefined {
    if (this.#used < this.#limit) return undefined;
    return unavailable(
      `the swarm store is full (${gib(this.#limit)}): remove configs, secrets or services that are not needed`,
    );
  }

  /** One look, and what follows from it. */
  async look(): Promise<void> {
    const { client, log, turn } = this.#options;
    this.#loop.markIn(LOOK_MS + turn() * APART_MS);
    const call = { timeoutMs: CALL_MS, signal: this.#closing.signal };
    const status = await client().maintenance.status({}, call);
    const memberID = status.header?.memberId ?? 0n;
    const { alarms } = await client().maintenance.alarm({ action: AlarmRequest_AlarmAction.GET }, call);
    const alarm = alarms.some((one) => one.memberID === memberID && one.alarm === AlarmType.NOSPACE);
    this.#used = Number(status.dbSizeInUse);
    const steps = stepsFor(status, this.#limit, alarm);
    // What is full of what is needed is not written anew every minute.
    const grown = Number(status.dbSize) > 1.05 * this.#least;
    if (steps.length === 0 || !(alarm || grown)) return;
    if (steps.includes("compact")) await this.#compact(status.header?.revision ?? 0n);
    await client().maintenance.defragment({}, call);
    const after = await client().maintenance.status({}, call);
    this.#used = Number(after.dbSizeInUse);
    this.#least = Number(after.dbSize);
    log.info("made room in the swarm store", { before: Number(status.dbSize), after: Number(after.dbSize) });
    if (this.warning) log.warn("the swarm store fills up", { usedBytes: this.#used, limitBytes: this.#limit });
    if (!alarm || Number(after.dbSize) >= this.#limit * 1.9) return;
    const off = { action: AlarmRequest_AlarmAction.DEACTIVATE, memberID, alarm: AlarmType.NOSPACE };
    await client().maintenance.alarm(off, call);
    log.info("etcd takes writes again");
  }

  async #compact(revision: bigint): Promise<void> {
    const call = { timeoutMs: CALL_MS, signal: this.#closing.signal };
    try {
      await this.#options.client().kv.compact({ revision, physical: true }, call);
    } catch (error) {
      // Another manager was first.
      if (grpcCodeOf(error) !== grpcStatus.OUT_OF_RANGE) throw error;
    }
  }
}
