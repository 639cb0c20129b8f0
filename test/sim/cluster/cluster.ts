/** A simulated swarm: hosts, network, registry, store and the current leader, with a log of all that happens. */
import assert from "node:assert/strict";
import type { Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { Emitter } from "../../../src/base/async.ts";
import { createLogger, type Logger, nullLogger } from "../../../src/base/log.ts";
import { VirtualClock } from "../../../src/base/time/virtual-clock.ts";
import { allPins } from "../../../src/swarm/manager/deciding/records/volume.ts";
import { markRestored } from "../../../src/swarm/manager/deciding/restored.ts";
import { awaitSessions } from "../../../src/swarm/manager/membership/leadership/awaited-sessions.ts";
import type { Reader } from "../../../src/swarm/store/memory.ts";
import { ObjectStore, type StoreChange } from "../../../src/swarm/store/store.ts";
import type { Transaction, Write } from "../../../src/swarm/store/transaction.ts";
import { random } from "../../support/random.ts";
import type { RowWrite } from "../fakes/disk.ts";
import { hostNameOf } from "../fakes/hardware.ts";
import { type ContainerEvent, type Program, type SimContainer, SimMachine } from "../fakes/machine.ts";
import { SimNetwork } from "../fakes/network.ts";
import { SimRegistry } from "../fakes/registry.ts";
import { SimHost } from "./host.ts";
import { type SimLeader, startLeader } from "./leader.ts";
import { createNode, createSwarm, LoggedBackend } from "./storage.ts";
import { SCHEMA_VERSION } from "../../../src/swarm/specs/schema-version.ts";

export const hostNames = ["w1", "m1", "m2"] as const;
export const COMMIT_MS = 6;
const WRITE_MS = 250;
const START_MS = 1_800_000_000_000;

export class SimCluster {
  readonly time = new VirtualClock(START_MS);
  /** From 0 to 1. */
  readonly random: () => number;
  readonly registry = new SimRegistry();
  readonly network = new SimNetwork((name) => this.host(name).isOnline);
  readonly hosts: readonly SimHost[];
  readonly log: string[] = [];
  /** What the invariants have written to each volume, by its identity in `SimMachine.volumes`. */
  readonly tokens = new Map<symbol | undefined, Set<object>>();
  /** Exceptions that nothing should have thrown. */
  readonly errors: unknown[] = [];
  /** Each commit as a whole, and then each of its `changes`. */
  readonly commits = new Emitter<readonly StoreChange[]>((error) => this.errors.push(error));
  readonly changes = new Emitter<StoreChange>((error) => this.errors.push(error));
  readonly containerEvents = new Emitter<ContainerEvent>((error) => this.errors.push(error));
  readonly imageRequests = new Emitter<{ nodeId: string; task: Task }>((error) => this.errors.push(error));
  readonly restored = new Emitter<void>((error) => this.errors.push(error));
  readonly rowWrites = new Emitter<RowWrite>((error) => this.errors.push(error));
  /** Each request to a node's disk before and after it takes effect, and each change of a stored volume move. */
  readonly points = new Emitter<string>((error) => this.errors.push(error));
  backend = new LoggedBackend();
  leader: SimLeader | undefined;
  /** The swarm is created with this `--task-history-limit`. */
  historyLimit = 5;
  /** The version with which the store is created. */
  schemaVersion = SCHEMA_VERSION;
  /** The longest that a write to the store takes. */
  commitMs = COMMIT_MS;
  /** The end of the latest fault or election. It may lie in the future. */
  faultyUntil = 0;
  /** Likewise, of those that may delay the leader's decisions. */
  slowUntil = 0;
  /** The end of the latest election. */
  electedAt = 0;
  restoredAt = 0;
  #observer: ObjectStore | undefined;
  #cancelElection = () => {};

  constructor(seed: number, names: readonly string[], programOf: (container: SimContainer) => Program) {
    const next = random(seed);
    this.random = () => next(2 ** 30) / 2 ** 30;
    this.hosts = names.map(
      (name, at) => new SimHost(this, new SimMachine(name, this.time, programOf), `192.0.2.${at + 1}`),
    );
    for (const { machine } of this.hosts) machine.events.on((event) => this.containerEvents.emit(event));
  }

  get now(): number {
    return this.time.steady();
  }

  /** What has been committed, whether or not there is a leader. */
  get view(): Reader {
    assert.ok(this.#observer);
    return this.#observer.view;
  }

  get pins(): readonly VolumePin[] {
    return allPins(this.view);
  }

  get managers(): SimHost[] {
    return this.hosts.filter(({ isManager }) => isManager);
  }

  /** By its name, or by a node ID that it has had. */
  host(name: string): SimHost {
    return this.hosts.find((host) => host.name === hostNameOf(name)) ?? assert.fail(`no host ${name}`);
  }

  /** `address` may have a port. */
  hostAt(address: string): SimHost {
    return this.hosts.find((host) => address.startsWith(host.address)) ?? assert.fail(`no host at ${address}`);
  }

  record(line: string): void {
    this.log.push(`${((this.now - START_MS) / 1000).toFixed(3).padStart(9)} ${line}`);
  }

  loggerOf(name: string): Logger {
    return createLogger((line) => {
      this.record(`${name} logs ${line.slice(line.indexOf("msg=") + 4)}`);
      // The product retries after most errors, which would hide these.
      if (/is not a function|Cannot read properties|listener of the swarm store/.test(line)) this.errors.push(line);
    }, "warn");
  }

  async start(): Promise<void> {
    await (await this.#observe()).update((tx) => createSwarm(tx, this.hosts, this.historyLimit, this.schemaVersion));
    this.leader = await startLeader(this, this.host("m1"));
    for (const host of this.hosts) host.reconcile();
    this.time.every(WRITE_MS, () => {
      for (const { disk } of this.hosts) disk.write();
    });
    await this.time.advanceAsync(1_000);
  }

  async #observe(): Promise<ObjectStore> {
    this.#observer = await ObjectStore.open(this.backend, this.time, nullLogger);
    this.#observer.onCommit((changes) => {
      this.commits.emit(changes);
      for (const change of changes) this.changes.emit(change);
    });
    return this.#observer;
  }

  /** Ends the leader's term. Any manager that is up can win, as if further managers completed the quorum. */
  elect(): void {
    this.leader?.process.kill();
    this.leader = undefined;
    this.#cancelElection();
    const ms = 300 + this.random() * 1_700;
    this.faultyUntil = Math.max(this.faultyUntil, this.now + ms);
    this.electedAt = this.now + ms;
    this.slowUntil = Math.max(this.slowUntil, this.electedAt);
    this.#cancelElection = this.time.after(ms, async () => {
      const candidates = this.managers.filter(({ daemon, isOnline }) => daemon && isOnline);
      const winner = candidates[Math.floor(this.random() * candidates.length)];
      if (!winner) return this.elect();
      this.record(`${winner.name} is the leader`);
      // Through the store that has no delays, so that no election can begin while this leader starts.
      if (this.#observer) await awaitSessions(this.#observer);
      this.leader = await startLeader(this, winner);
    });
  }

  /** Writes to the store without a leader. */
  async edit(change: (tx: Transaction) => void): Promise<void> {
    await this.#observer?.update(change);
  }

  /** What the CA does for a host that joins. */
  admit(host: SimHost): Promise<void> {
    return this.edit((tx) => createNode(tx, host));
  }

  async restore(backup: readonly Write[][]): Promise<void> {
    this.elect();
    this.backend = new LoggedBackend();
    for (const writes of backup) await this.backend.commit(writes);
    this.restoredAt = this.now;
    await (await this.#observe()).update((tx) => markRestored(tx, this.random(), this.time.now()));
    this.restored.emit();
  }
}
