/** The node's side of volume transfers on a simulated machine. A volume's content is the number of rows written to it. */
import { conflict } from "../../../src/base/errors.ts";
import { swarmId } from "../../../src/base/id.ts";
import { sleep } from "../../../src/base/time/clock.ts";
import type * as contract from "../../../src/swarm/volumes/transfers.ts";
import type { SimCluster } from "../cluster/cluster.ts";
import type { SimHost } from "../cluster/host.ts";
import { stagingPath } from "./engine.ts";
import type { SimContainer } from "./machine.ts";

const FIRST_PASS_MS = 2_500;
const LATER_PASS_MS = 1_200;
export const VOLUME_BYTES = 500 << 20;
/** What the job of a restore writes. No database gets that far. */
export const RESTORED_ROWS = 1_000_000;

/** The content of a restore. Later ones have higher numbers. */
const restoredContent = (at: number): symbol => Symbol(`restored ${at}`);
export const restoreTimeOf = (content: symbol | undefined): number =>
  Number(/^restored (.*)/.exec(content?.description ?? "")?.[1] ?? 0);

/** In the environment of a restore that leaves its directory empty. */
export const WRITES_NOTHING = "WRITES=nothing";

type Outcome = "aborted" | "committed";
type Request<Method extends "prepare" | "end"> = Parameters<contract.VolumeTransfers[Method]>[0];

export interface RowWrite {
  readonly container: SimContainer;
  readonly volume: string;
  /** With the new one. */
  readonly rows: number;
}

interface Pass {
  readonly number: number;
  readonly startedAt: number;
  status?: contract.PassStatus;
}

export class SimDisk implements contract.VolumeTransfers {
  /** The rows of each volume, by its identity in `SimMachine.volumes`. */
  readonly rows = new Map<symbol | undefined, number>();
  /** The content of each staging directory, by its path. A copy has the identity of its original. */
  readonly staged = new Map<string, { readonly rows: number; readonly identity?: symbol | undefined }>();
  readonly tombstones = new Set<string>();
  readonly old: (contract.OldCopy & { readonly rows: number })[] = [];
  readonly open = new Map<string, contract.UnfinishedTransfer>();
  freeBytes = 10 * VOLUME_BYTES;
  /** How long the passes after the first take. */
  passMs = LATER_PASS_MS;
  /** False for a node of version 0.4. */
  storesProofs = true;
  readonly host: SimHost;
  readonly #cluster: SimCluster;
  readonly #ended = new Map<string, Outcome>();
  /** The transfer that has sealed or reserved each name. */
  readonly #sealedBy = new Map<string, string>();
  /** What each volume's record says. It is deleted with that content, and has none if it is a tombstone's. */
  readonly #records = new Map<string, contract.DataIdentity & { readonly content: symbol | undefined }>();
  /** The old copy that each transfer restores. */
  readonly #restoring = new Map<string, string>();
  readonly #ofPlugin = new Set<string>();
  /** They end with the daemon. */
  readonly #passes = new WeakMap<object, Map<string, Pass>>();

  constructor(cluster: SimCluster, host: SimHost) {
    this.#cluster = cluster;
    this.host = host;
    host.machine.isSealed = (name) => this.#sealedBy.has(name) || this.tombstones.has(name);
    host.machine.describeVolume = (name) => ({ ...this.recordOf(name), rows: this.rowsOf(name) });
    host.machine.isSuperseded = ({ name, dataId, generation }) => {
      const record = this.recordOf(name);
      return record?.content !== undefined && record.dataId === dataId && record.generation < generation;
    };
    host.machine.events.on(({ action, container: { mounts, exitCode, request } }) => {
      for (const { kind, source } of mounts) if (kind === "plugin") this.#ofPlugin.add(source);
      const staging = action === "die" && mounts.find(({ source }) => this.staged.has(source));
      if (staging && request.config.Env.includes(WRITES_NOTHING))
        this.staged.set(staging.source, { rows: 0, identity: restoredContent(cluster.now) });
      else if (staging)
        this.staged.set(
          staging.source,
          exitCode === 0 ? { rows: RESTORED_ROWS, identity: restoredContent(cluster.now) } : { rows: 1 },
        );
    });
  }

  /** Each running container adds a row to its writable volumes. */
  write(): void {
    const { running, volumes } = this.host.machine;
    for (const container of running) {
      for (const { kind, source: volume, writable } of container.mounts) {
        if (kind !== "volume" || !writable) continue;
        const rows = this.rowsOf(volume) + 1;
        this.rows.set(volumes.get(volume), rows);
        this.#cluster.rowWrites.emit({ container, volume, rows });
      }
    }
  }

  rowsOf(volume: string): number {
    return this.rows.get(this.host.machine.volumes.get(volume)) ?? 0;
  }

  isMountable(volume: string): boolean {
    const { machine } = this.host;
    return machine.volumes.has(volume) && !machine.isSealed(volume);
  }

  recordOf(name: string) {
    const record = this.#records.get(name);
    const exists = record?.content ? record.content === this.host.machine.volumes.get(name) : this.tombstones.has(name);
    return exists ? record : undefined;
  }

  #record(name: string, identity: contract.DataIdentity | undefined): void {
    if (identity && !this.host.lacksFeatures.has("volume-identity"))
      this.#records.set(name, {
        ...identity,
        ...(!this.storesProofs && { proof: "" }),
        content: this.host.machine.volumes.get(name),
      });
    else this.#records.delete(name);
  }

  /** Returns a function that puts the volume as it is now on a disk, with its record. */
  snapshot(name: string): (disk: SimDisk) => void {
    const [rows, record] = [this.rowsOf(name), this.recordOf(name)];
    const tokens = [...(this.#cluster.tokens.get(this.host.machine.volumes.get(name)) ?? [])];
    return (disk) => {
      const content = Symbol("clone");
      this.#cluster.tokens.set(content, new Set(tokens));
      disk.host.machine.volumes.set(name, content);
      disk.rows.set(content, rows);
      disk.tombstones.delete(name);
      disk.#record(name, record);
    };
  }

  #keep(id: string, volume: string, movedTo: string): void {
    const dataId = this.recordOf(volume)?.dataId;
    this.old.push({
      id,
      volume,
      bytes: VOLUME_BYTES,
      movedAt: "",
      movedTo,
      rows: this.rowsOf(volume),
      ...(dataId && { dataId }),
    });
    this.host.machine.volumes.delete(volume);
    this.tombstones.add(volume);
  }

  async syncCopies({ identify, prove = [], supersede }: contract.CopySync): Promise<contract.CopyReport[]> {
    const { machine } = this.host;
    for (const { name, replaces, dataId = swarmId(), generation = 1 } of identify) {
      if (this.isMountable(name) && !this.#ofPlugin.has(name) && this.recordOf(name)?.dataId === replaces)
        this.#record(name, { name, dataId, generation });
    }
    for (const { tombstone, ...identity } of prove) {
      const { dataId, generation, content } = this.recordOf(identity.name) ?? {};
      if (dataId === identity.dataId && generation === identity.generation && tombstone === !content)
        this.#record(identity.name, identity);
    }
    for (const { movedTo, volumes } of supersede) {
      const stale = volumes.filter(machine.isSuperseded);
      const isBusy = ({ name }: contract.DataIdentity) =>
        this.#users(name).some(({ isRunning }) => isRunning) ||
        this.open.values().some((one) => one.volumes.includes(name));
      const id = swarmId();
      for (const current of stale.some(isBusy) ? [] : stale) {
        this.#cluster.record(`${this.host.name} keeps its superseded volume ${current.name} as an old copy`);
        this.#keep(id, current.name, movedTo);
        this.#record(current.name, current);
      }
    }
    return [...this.#records.keys()]
      .flatMap((name) => this.recordOf(name) ?? [])
      .map(({ content, ...identity }) => ({
        ...identity,
        tombstone: !content,
        sealed: this.#sealedBy.has(identity.name),
      }));
  }

  #users(volume: string) {
    const containers = [...this.host.machine.containers.values()];
    return containers
      .filter(({ mounts }) => mounts.some(({ source }) => source === volume))
      .map(({ id, taskId, status }) => ({ container: id, taskId, isRunning: status === "running" }));
  }

  #refuseEnded(id: string): void {
    if (this.#ended.has(id)) throw conflict(`transfer ${id} has ended`);
  }

  async survey(names: readonly string[]): Promise<contract.NodeSurvey> {
    const volumes = names.map((name): contract.VolumeSurvey => {
      const isHere = this.host.machine.volumes.has(name);
      const unsealed = this.tombstones.has(name) ? "tombstone" : isHere ? "present" : "missing";
      const state = this.#sealedBy.has(name) ? "sealed" : unsealed;
      return { name, state, bytes: VOLUME_BYTES, files: 1, labels: {}, users: this.#users(name), obstacles: [] };
    });
    return { freeBytes: this.freeBytes, volumes };
  }

  async prepare({ id, volumes, sourceNodeId, oldCopyId }: Request<"prepare">): Promise<void> {
    this.#refuseEnded(id);
    if (this.open.has(id)) return;
    const present = volumes.filter((name) => this.host.machine.volumes.has(name));
    if (volumes.some((name) => this.#sealedBy.has(name))) throw conflict("the volume is sealed");
    if (present.length > 0 && sourceNodeId !== this.host.nodeId) throw conflict(`volume ${present} already exists`);
    if (oldCopyId && !this.old.some((copy) => copy.id === oldCopyId)) throw conflict(`no old copy ${oldCopyId}`);
    if (oldCopyId) this.#restoring.set(id, oldCopyId);
    this.open.set(id, { id, volumes, role: "target", peerNodeId: sourceNodeId });
    for (const name of volumes) {
      this.staged.set(stagingPath(id, name), { rows: 0 });
      if (!present.includes(name)) this.#sealedBy.set(name, id);
    }
  }

  async copy(request: contract.PassRequest): Promise<contract.PassStatus> {
    const { id, volumes, targetNodeId, isFinal } = request;
    const { daemon } = this.host;
    this.#refuseEnded(id);
    if (!daemon) throw conflict("the daemon has exited");
    if (isFinal && volumes.some((name) => this.#sealedBy.get(name) !== id)) throw conflict("the volume is not sealed");
    this.open.set(id, { id, volumes, role: "source", peerNodeId: targetNodeId });
    const passes = this.#passes.get(daemon) ?? new Map<string, Pass>();
    this.#passes.set(daemon, passes);
    if ((passes.get(id)?.number ?? 0) < request.pass) {
      const fresh = { number: request.pass, startedAt: this.#cluster.now };
      passes.set(id, fresh);
      void this.#send(request, fresh, daemon.process);
    }
    const pass = passes.get(id) as Pass;
    for (let waits = 0; waits < 10 && !pass.status; waits++) await sleep(daemon.process, 100);
    return pass.status ?? { state: "running", bytes: 1 << 20, elapsedMs: this.#cluster.now - pass.startedAt };
  }

  /** A pass sends the rows that there were when it began. */
  async #send({ id, volumes, targetNodeId }: contract.PassRequest, pass: Pass, clock: Parameters<typeof sleep>[0]) {
    const target = this.#cluster.host(targetNodeId).disk;
    const receiver = target.host.daemon;
    const copies = volumes.map((name) => ({
      name,
      rows: this.rowsOf(name),
      identity: this.host.machine.volumes.get(name),
    }));
    await sleep(clock, pass.number === 1 ? FIRST_PASS_MS : this.passMs);
    const isConnected = receiver?.process.isAlive && this.#cluster.network.reaches(this.host.name, targetNodeId);
    const isExpected = target.open.has(id) && !this.#ended.has(id);
    const error =
      !isConnected || !isExpected ? "connection reset" : target.freeBytes === 0 && "no space left on device";
    if (!error) for (const copy of copies) target.staged.set(stagingPath(id, copy.name), copy);
    const progress = { bytes: VOLUME_BYTES, elapsedMs: this.#cluster.now - pass.startedAt };
    pass.status = error ? { ...progress, state: "failed", error } : { ...progress, state: "done" };
  }

  async seal({ id, volumes }: contract.TransferRef): Promise<void> {
    this.#refuseEnded(id);
    if (!this.open.has(id)) this.open.set(id, { id, volumes, role: "source", peerNodeId: "" });
    for (const name of volumes) {
      if (this.#sealedBy.get(name) === id) continue;
      if (!this.isMountable(name)) throw conflict(`volume ${name} is missing or sealed`);
      if (this.#users(name).some(({ isRunning }) => isRunning)) throw conflict(`volume ${name} is in use`);
      this.#sealedBy.set(name, id);
    }
  }

  async end({ id, outcome, movedTo, identities }: Request<"end">): Promise<Outcome> {
    const [first, transfer] = [this.#ended.get(id), this.open.get(id)];
    if (first) return first;
    const { volumes } = this.host.machine;
    for (const volume of transfer?.volumes ?? []) {
      const [path, isSealed] = [stagingPath(id, volume), this.#sealedBy.get(volume) === id];
      if (outcome === "committed" && volumes.has(volume)) {
        if (!isSealed) this.#cluster.errors.push(`${this.host.name} commits volume ${volume}, which is not sealed`);
        this.#keep(id, volume, movedTo);
      }
      if (outcome === "committed" && transfer?.role === "target") {
        const at = this.old.findIndex((copy) => copy.id === this.#restoring.get(id) && copy.volume === volume);
        for (const { rows } of at < 0 ? [] : this.old.splice(at, 1))
          this.staged.set(path, { rows, identity: restoredContent(this.#cluster.now) });
        const { rows = 0, identity = Symbol(volume) } = this.staged.get(path) ?? {};
        volumes.set(volume, identity);
        this.rows.set(identity, rows);
        this.tombstones.delete(volume);
        // The commit renames the staged directory into the place of a bare mount point too.
        this.host.machine.unmounted.delete(volume);
      }
      if (outcome === "committed")
        this.#record(
          volume,
          identities?.volumes.find(({ name }) => name === volume),
        );
      this.staged.delete(path);
      if (isSealed) this.#sealedBy.delete(volume);
    }
    this.open.delete(id);
    this.#ended.set(id, outcome);
    return outcome;
  }

  async emptied({ id, volumes }: contract.TransferRef): Promise<string[]> {
    return volumes.filter((name) => this.staged.get(stagingPath(id, name))?.rows === 0);
  }

  async unfinished() {
    return [...this.open.values()];
  }

  async oldCopies() {
    return this.old;
  }

  async removeOldCopy(): Promise<void> {
    throw new Error("only an operator deletes an old copy");
  }
}
