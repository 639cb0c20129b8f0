/**
 * The steps with which a transfer changes volumes and their directories. Each step can be repeated after a crash at any
 * point. Files enter or leave a volume only while its record is sealed, which forbids mounting it, so no container ever
 * sees an incomplete, empty or outdated volume. A volume that has moved away leaves a tombstone: a sealed record
 * without files.
 */
import { chmodSync, existsSync, mkdirSync } from "node:fs";
import { dirname } from "node:path";
import { conflict } from "../../../base/errors.ts";
import { flushDirectory } from "../../../base/storage/durable-files.ts";
import { refuseSealed } from "../../store/volume-record.ts";
import {
  incomingDir,
  makePrivateDirectory,
  oldCopyPath,
  removeDurably,
  renameDurably,
  stagingPath,
} from "./directories.ts";
import { committedIdentity } from "./identity.ts";
import type { OpenTransfer } from "./ledger.ts";
import type { OldCopies } from "./old-copies.ts";
import { copyable, volumeSurveyState } from "./survey.ts";
import type { TransferHost } from "./types.ts";

type Commit = NonNullable<OpenTransfer["commit"]>;

export const isSealedBy = ({ store }: TransferHost, name: string, id: string): boolean =>
  store.find(name)?.sealed?.transfer === id;

export function refuseRunningUsers(host: TransferHost, name: string): void {
  const running = host.usersOf(name).flatMap(({ container, isRunning }) => (isRunning ? container : []));
  if (running.length > 0) throw conflict(`volume ${name} is in use - [${running.join(", ")}]`);
}

export async function sealVolume(host: TransferHost, id: string, name: string): Promise<void> {
  if (!isSealedBy(host, name, id)) {
    refuseSealed(host.store.get(name), "seal");
    copyable(host, name);
    refuseRunningUsers(host, name);
    await host.store.update(name, { sealed: { transfer: id, movedTo: undefined } });
  }
  await host.store.filled(name);
  // Check again, because a container may have begun to start before the volume was sealed.
  refuseRunningUsers(host, name);
}

/** Returns the volume names that the target must reserve. Only a restore may replace an existing volume. */
export function planReservations(
  { store }: TransferHost,
  names: readonly string[],
  isRestore: boolean,
): OpenTransfer["reserved"] {
  return names.flatMap((name) => {
    const volume = store.find(name);
    if (!volume) return { name };
    const { transfer = "", movedTo = undefined } = volume.sealed ?? {};
    if (movedTo !== undefined) return { name, tombstone: { transfer, movedTo } };
    refuseSealed(volume, "replace");
    if (isRestore) return [];
    throw conflict(`volume ${name} already exists on this node`);
  });
}

/** Reserves the names with sealed records that have no files, and creates the staging directories. */
export async function stage(host: TransferHost, { id, volumes, reserved, oldCopyId }: OpenTransfer): Promise<void> {
  const { dir, store } = host;
  for (const { name } of reserved) {
    if (isSealedBy(host, name, id)) continue;
    const state = volumeSurveyState(store.find(name));
    if (state === "missing") await store.reserve(name, id);
    else if (state === "tombstone") await store.update(name, { sealed: { transfer: id, movedTo: undefined } });
    else throw conflict(`volume ${name} already exists on this node`);
  }
  if (oldCopyId !== undefined) return;
  for (const name of volumes) {
    const path = stagingPath(dir, id, name);
    makePrivateDirectory(dirname(path));
    if (mkdirSync(path, { recursive: true }) !== undefined) chmodSync(path, 0o755);
    await flushDirectory(path);
  }
}

/** Aborts a transfer, and returns the volumes to their earlier state. */
export async function undo(host: TransferHost, { id, volumes, reserved }: OpenTransfer): Promise<void> {
  const { dir, store } = host;
  // Delete the staged copy before writing any record, because it may have filled the disk.
  await removeDurably(incomingDir(dir, id));
  for (const name of volumes) {
    if (!isSealedBy(host, name, id)) continue;
    const reservation = reserved.find((candidate) => candidate.name === name);
    if (reservation && !reservation.tombstone) await store.unreserve(name);
    else await store.update(name, { sealed: reservation?.tombstone });
  }
}

/** Commits a move on the source: each volume's files become an old copy, and its record becomes a tombstone. */
export async function retire(host: TransferHost, oldCopies: OldCopies, transfer: OpenTransfer, commit: Commit) {
  const { id, volumes } = transfer;
  for (const name of volumes) {
    if (!isSealedBy(host, name, id)) continue;
    // Move the files first, because `docker volume rm` may delete a tombstone's directory at any time.
    await oldCopies.keep(id, host.store.get(name), commit);
    const identity = committedIdentity(commit.identities, name, true);
    await host.store.update(name, { sealed: { transfer: id, movedTo: commit.movedTo }, identity });
  }
}

/**
 * Commits a transfer on the target by moving the staged files into place. No volume is unsealed until all have them.
 */
export async function install(host: TransferHost, oldCopies: OldCopies, transfer: OpenTransfer, commit: Commit) {
  const { dir, store } = host;
  const { id, volumes, labels, oldCopyId } = transfer;
  for (const name of volumes) {
    const staged = oldCopyId === undefined ? stagingPath(dir, id, name) : oldCopyPath(dir, oldCopyId, name);
    if (!existsSync(staged)) continue;
    await sealVolume(host, id, name);
    await oldCopies.keep(id, store.get(name), commit);
    await renameDurably(staged, store.get(name).path);
  }
  for (const name of volumes) {
    if (!isSealedBy(host, name, id)) continue;
    const volume = store.get(name);
    if (!existsSync(volume.path)) throw conflict(`the copy of volume ${name} is missing from ${incomingDir(dir, id)}`);
    const identity = committedIdentity(commit.identities, name, false);
    await store.update(name, { sealed: undefined, labels: labels[name] ?? volume.labels, identity });
  }
  if (oldCopyId !== undefined) for (const name of volumes) await oldCopies.forget(oldCopyId, name);
  await removeDurably(incomingDir(dir, id));
}
