/**
 * This node's side of moving and restoring volumes; start reading here. The leader drives each transfer through the
 * methods of `LocalTransfers`, which are documented on its interface in `src/swarm/volumes/transfers.ts`.
 */
import type { Duplex } from "node:stream";
import { KeyedMutex, Mutex, orAbort } from "../../../base/async.ts";
import { conflict, forbidden, messageOf } from "../../../base/errors.ts";
import { swarmId } from "../../../base/id.ts";
import { timeLimit } from "../../../base/time/clock.ts";
import type * as contract from "../../../swarm/volumes/transfers.ts";
import { rfc3339Nano } from "../../time.ts";
import { checkDirectoryName, incomingDir, outgoingDir, removeDurably, stagingPath } from "./directories.ts";
import { identify, isSuperseded, reportCopies, storeProof } from "./identity.ts";
import { Ledger, type OpenTransfer, type TransferOutcome } from "./ledger.ts";
import { OldCopies } from "./old-copies.ts";
import {
  install,
  isSealedBy,
  planReservations,
  refuseRunningUsers,
  retire,
  sealVolume,
  stage,
  undo,
} from "./placement.ts";
import { VolumeReceiver } from "./receiver.ts";
import { VolumeSender } from "./sender.ts";
import { fillSpaceReserve, withSpaceReserve } from "./space-reserve.ts";
import { isCopyable, surveyVolumes } from "./survey.ts";
import type { TransferHost } from "./types.ts";
import { hasFile } from "../../files/find-file.ts";

const PROGRESS_INTERVAL_MS = 1_000;

type Request<Method extends "prepare" | "end"> = Parameters<contract.VolumeTransfers[Method]>[0];

export class LocalTransfers implements contract.NodeTransfers {
  readonly #host: TransferHost;
  readonly #ledger: Ledger;
  readonly #oldCopies: OldCopies;
  readonly #syncing = new Mutex();
  /** The locks, senders and receivers are keyed by transfer ID. */
  readonly #locks = new KeyedMutex();
  readonly #senders = new Map<string, VolumeSender>();
  readonly #receivers = new Map<string, VolumeReceiver>();

  constructor(host: TransferHost) {
    this.#host = host;
    this.#ledger = new Ledger(host.dir);
    this.#oldCopies = new OldCopies(host);
  }

  survey(volumes: readonly string[], { measure }: { readonly measure: boolean }): Promise<contract.NodeSurvey> {
    return surveyVolumes(this.#host, volumes, measure);
  }

  prepare(request: Request<"prepare">): Promise<void> {
    const { id, volumes, sourceNodeId, labels, oldCopyId } = request;
    return this.#unlessEnded(request, async (known) => {
      if (known && (known.role !== "target" || known.peerNodeId !== sourceNodeId)) {
        throw conflict(`transfer ${id} has begun with other nodes`);
      }
      const transfer = known ?? {
        id,
        volumes: [...volumes],
        role: "target",
        peerNodeId: sourceNodeId,
        labels:
          oldCopyId === undefined
            ? labels
            : Object.fromEntries(volumes.map((name) => [name, this.#oldCopies.labelsOf(oldCopyId, name)])),
        oldCopyId,
        reserved: planReservations(this.#host, volumes, sourceNodeId === this.#host.nodeId()),
      };
      if (!known) await this.#ledger.put(transfer);
      this.#checkOldCopy(transfer);
      await stage(this.#host, transfer);
    });
  }

  #checkOldCopy({ oldCopyId, volumes }: OpenTransfer): void {
    if (oldCopyId !== undefined) for (const name of volumes) this.#oldCopies.checkUnused(oldCopyId, name);
  }

  stagingPath(id: string, volume: string): string {
    const transfer = this.#ledger.find(id);
    if (transfer?.role !== "target" || transfer.commit || !transfer.volumes.includes(volume)) {
      throw conflict(`this node is not prepared for volume ${volume} of transfer ${id}`);
    }
    return stagingPath(this.#host.dir, id, volume);
  }

  async emptied({ id, volumes }: contract.TransferRef): Promise<string[]> {
    const emptied: string[] = [];
    for (const name of volumes) {
      const staging = this.stagingPath(id, name);
      if (await hasFile(staging, this.#host.exceptMountPoints?.(staging))) continue;
      const volume = this.#host.store.find(name);
      if (!volume || volume.sealed || (await hasFile(volume.path))) emptied.push(name);
    }
    return emptied;
  }

  async copy(request: contract.PassRequest): Promise<contract.PassStatus> {
    const { id, volumes, targetNodeId } = request;
    const pass = await this.#unlessEnded(request, async (known) => {
      if (known?.role === "target") throw conflict(`this node is the target of transfer ${id}`);
      for (const name of request.isFinal ? volumes : []) {
        if (!isSealedBy(this.#host, name, id)) throw conflict(`volume ${name} is not sealed`);
        refuseRunningUsers(this.#host, name);
      }
      if (known?.peerNodeId !== targetNodeId) await this.#ledger.put(asSource(request, targetNodeId));
      const sender = this.#senders.get(id) ?? new VolumeSender(this.#host);
      this.#senders.set(id, sender);
      return sender.pass(request);
    });
    using limit = timeLimit(this.#host.clock, PROGRESS_INTERVAL_MS);
    await orAbort(pass.ended, limit.signal).catch(() => {});
    return pass.status();
  }

  async receive(
    request: contract.TransferStepRequest,
    sourceNodeId: string,
    connect: () => Promise<Duplex>,
  ): Promise<void> {
    const { id, volume } = request;
    const check = () => {
      this.stagingPath(id, volume);
      if (this.#ledger.find(id)?.peerNodeId !== sourceNodeId) throw forbidden(`transfer ${id} has another source`);
    };
    check();
    const connection = await connect();
    await this.#locks.run(id, async () => {
      try {
        check();
      } catch (error) {
        connection.destroy();
        throw error;
      }
      const receiver = this.#receivers.get(id) ?? new VolumeReceiver(this.#host);
      this.#receivers.set(id, receiver);
      receiver.accept(request, connection);
    });
  }

  seal(ref: contract.TransferRef): Promise<void> {
    return this.#unlessEnded(ref, async (known) => {
      if (!known) await this.#ledger.put(asSource(ref, ""));
      for (const name of ref.volumes) await sealVolume(this.#host, ref.id, name);
      if (known?.oldCopyId !== undefined) return this.#checkOldCopy(known);
      // A restore has no copy pass that would flush the files that its job wrote, so flush them before the commit.
      if (known?.role === "target") await this.#host.jobs.flush(incomingDir(this.#host.dir, ref.id));
    });
  }

  end({ id, volumes, outcome, role, movedTo, identities }: Request<"end">): Promise<TransferOutcome> {
    const { clock, dir, store } = this.#host;
    return this.#exclusively(id, async () => {
      const first = this.#ledger.outcomeOf(checkDirectoryName(id));
      if (first) return first;
      for (const workers of [this.#senders, this.#receivers]) {
        await workers.get(id)?.stop();
        workers.delete(id);
      }
      await removeDurably(outgoingDir(dir, id));
      const known = this.#ledger.find(id);
      const result = known?.commit ? "committed" : outcome;
      if (known && result === "aborted") await undo(this.#host, known);
      else if (known)
        await this.#commit(known, known.commit ?? { movedTo, movedAt: rfc3339Nano(clock.now()), identities });
      else if (result === "committed" && role === "target" && !volumes.every((name) => store.find(name))) {
        throw conflict(`this node has no copy from transfer ${id}`);
      }
      await this.#ledger.end(id, result, { mayBeLost: result === "aborted" && (known?.role ?? role) === "source" });
      return result;
    });
  }

  async #commit(transfer: OpenTransfer, commit: NonNullable<OpenTransfer["commit"]>): Promise<void> {
    if (!transfer.commit) await this.#ledger.put({ ...transfer, commit });
    await (transfer.role === "target" ? install : retire)(this.#host, this.#oldCopies, transfer, commit);
    // Measures the new old copies, so that `skein doctor` need not wait for that.
    this.#oldCopies
      .list()
      .catch((error) =>
        this.#host.log.warn("failed to measure the old copies of volumes", { error: messageOf(error) }),
      );
  }

  async unfinished(): Promise<contract.UnfinishedTransfer[]> {
    return this.#ledger
      .all()
      .filter(({ isLocal }) => !isLocal)
      .map(({ id, volumes, role, peerNodeId }) => ({ id, volumes, role, peerNodeId }));
  }

  isSuperseded(current: contract.DataIdentity): boolean {
    return isSuperseded(this.#host, current);
  }

  /**
   * Applies the managers' changes to volume identities, and reports this node's copies. Failed changes are only logged,
   * because a node with a full disk must still report.
   */
  syncCopies({ swarm, ...request }: contract.CopySync): Promise<contract.CopyReport[]> {
    const warn = (error: unknown) =>
      this.#host.log.warn("failed to update the record of a pinned volume; the managers will retry", {
        error: messageOf(error),
      });
    return this.#syncing.run(async () => {
      await this.#endInterrupted().catch(warn);
      for (const identity of request.identify) await identify(this.#host, swarm, identity).catch(warn);
      for (const proven of request.prove ?? []) await storeProof(this.#host, swarm, proven).catch(warn);
      for (const { movedTo, volumes } of request.supersede)
        await this.#supersede({ swarm, volumes }, movedTo).catch(warn);
      await this.#reserveSpace(swarm).catch((error) =>
        this.#host.log.debug("failed to reserve disk space for a move", { error: messageOf(error) }),
      );
      return reportCopies(this.#host, swarm);
    });
  }

  /** Reserves disk space for a later move, but only if this node has a pinned volume. */
  async #reserveSpace(swarm: string): Promise<void> {
    if (reportCopies(this.#host, swarm).some(({ tombstone }) => !tombstone)) await fillSpaceReserve(this.#host.dir);
  }

  /** Turns outdated volumes into old copies and tombstones, after a move was committed without this node. */
  async #supersede(identities: contract.IdentitySet, movedTo: string): Promise<void> {
    const host = this.#host;
    const stale = identities.volumes.filter(
      (identity) => isSuperseded(host, identity) && isCopyable(host, identity.name),
    );
    const isBusy = ({ name }: contract.DataIdentity) =>
      host.usersOf(name).some(({ isRunning }) => isRunning) ||
      this.#ledger.all().some(({ volumes }) => volumes.includes(name));
    if (stale.length === 0 || stale.some(isBusy)) return;
    const ref = { id: swarmId(), volumes: stale.map(({ name }) => name) };
    try {
      await this.#ledger.put({ ...asSource(ref, ""), isLocal: true });
      await this.seal(ref);
      // Check again, because a volume may have been removed and recreated before it was sealed.
      if (!stale.every((identity) => isSuperseded(host, identity))) return;
      await this.end({ ...ref, outcome: "committed", role: "source", movedTo, identities });
      host.log.info("kept superseded volumes as old copies", { volumes: ref.volumes.join(","), id: ref.id });
    } finally {
      await this.#endInterrupted();
    }
  }

  /** Ends the transfers that `#supersede` left open. `end` undoes them, or completes them if they have a commit. */
  async #endInterrupted(): Promise<void> {
    for (const { id, volumes, role, isLocal } of this.#ledger.all()) {
      if (isLocal) await this.end({ id, volumes, role, outcome: "aborted", movedTo: "" });
    }
  }

  oldCopies(): Promise<contract.OldCopy[]> {
    return this.#oldCopies.list();
  }

  removeOldCopy(id: string, volume: string): Promise<void> {
    return this.#oldCopies.remove(id, volume, () => {
      if (this.#ledger.all().some(({ oldCopyId }) => oldCopyId === id))
        throw conflict(`the old copy of volume ${volume} is being restored`);
      this.#oldCopies.checkUnused(id, volume);
    });
  }

  /**
   * Serializes the requests of a transfer. They are idempotent, so on a full disk they are retried with reserved space.
   */
  #exclusively<T>(id: string, work: () => Promise<T>): Promise<T> {
    return this.#locks.run(id, () => withSpaceReserve(this.#host.dir, work));
  }

  #unlessEnded<T>({ id, volumes }: contract.TransferRef, work: (known?: OpenTransfer) => Promise<T>): Promise<T> {
    return this.#exclusively(id, async () => {
      for (const name of [id, ...volumes]) checkDirectoryName(name);
      const known = this.#ledger.find(id);
      if (known?.commit || this.#ledger.outcomeOf(id)) throw conflict(`transfer ${id} has ended`);
      // Refuse additional volumes, because `end` can undo changes only to the volumes in the ledger.
      if (known && !volumes.every((name) => known.volumes.includes(name))) {
        throw conflict(`transfer ${id} has begun with other volumes`);
      }
      return await work(known);
    });
  }
}

const asSource = ({ id, volumes }: contract.TransferRef, peerNodeId: string): OpenTransfer => ({
  id,
  volumes: [...volumes],
  role: "source",
  peerNodeId,
  labels: {},
  reserved: [],
});
