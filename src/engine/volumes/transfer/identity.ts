/**
 * Reads and writes the identities in this node's volume records. An identity consists of a data ID, which all copies of
 * a volume share, and a generation, which each move or restore raises. The managers use it to distinguish the current copy
 * from stale ones. An identity that another swarm assigned is not reported, and can be replaced.
 */

import { swarmId } from "../../../base/id.ts";
import type { CopyReport, CopySync, DataIdentity, IdentitySet, ProvenCopy } from "../../../swarm/volumes/transfers.ts";
import type { Volume } from "../../store/volume-record.ts";
import { volumeSurveyState } from "./survey.ts";
import type { TransferHost } from "./types.ts";

const identityIn = (swarm: string, volume: Volume | undefined): Volume["identity"] =>
  volume?.identity?.swarm === swarm ? volume.identity : undefined;

export const reportCopies = ({ store }: TransferHost, swarm: string): CopyReport[] =>
  store.all().flatMap((volume) => {
    const identity = identityIn(swarm, volume);
    if (!identity) return [];
    const { dataId, generation, tombstone, proof } = identity;
    return {
      name: volume.name,
      dataId,
      generation,
      tombstone,
      sealed: volumeSurveyState(volume) === "sealed",
      ...(proof && { proof }),
    };
  });

/** Assigns a volume its identity, provided that its current data ID is the one that the managers expect. */
export async function identify({ store }: TransferHost, swarm: string, request: CopySync["identify"][number]) {
  const { name, replaces, dataId = swarmId(), generation = 1 } = request;
  await store.durable(name);
  const volume = store.find(name);
  if (!volume || volume.sealed || volume.plugin || volume.unread !== undefined) return;
  if (identityIn(swarm, volume)?.dataId !== replaces) return;
  await store.update(name, { identity: { swarm, dataId, generation, tombstone: false, proof: undefined } });
}

/** Stores the managers' proof of a volume's identity, unless the identity has changed since the proof was issued. */
export async function storeProof({ store }: TransferHost, swarm: string, proven: ProvenCopy): Promise<void> {
  const { name, dataId, generation, tombstone, proof } = proven;
  await store.durable(name);
  const identity = identityIn(swarm, store.find(name));
  if (identity?.dataId !== dataId || identity.generation !== generation || identity.tombstone !== tombstone) return;
  if (identity.proof !== proof) await store.update(name, { identity: { ...identity, proof } });
}

/** Whether this node's volume of that name is an earlier generation of the same data. */
export function isSuperseded({ store }: TransferHost, { name, dataId, generation }: DataIdentity): boolean {
  const identity = store.find(name)?.identity;
  return identity?.dataId === dataId && !identity.tombstone && identity.generation < generation;
}

/**
 * Returns the identity to store when a transfer commits. If the leader sent none, the result is undefined, which
 * clears the volume's outdated identity.
 */
export function committedIdentity(
  given: IdentitySet | undefined,
  name: string,
  tombstone: boolean,
): Volume["identity"] {
  const identity = given?.volumes.find((volume) => volume.name === name);
  if (!given || !identity) return undefined;
  return {
    swarm: given.swarm,
    dataId: identity.dataId,
    generation: identity.generation,
    tombstone,
    proof: identity.proof,
  };
}
