/**
 * Proofs that managers committed a generation of a volume. Nodes keep them, so that managers that were restored from a
 * backup can tell a commit that they have forgotten from a false claim. This module is pure.
 *
 * A proof names no node, because a host that rejoins has a new ID. Instead, only the node that holds a generation gets
 * the proof for a volume. Former holders get one that is valid only for a tombstone.
 */
import { createHmac } from "node:crypto";
import { isSameSecret } from "../../../../base/constant-time.ts";
import type { Reader } from "../../../store/memory.ts";
import type { DataIdentity, ProvenCopy } from "../../../volumes/transfers.ts";

/**
 * Adds the proof, an HMAC, to a volume's identity. It uses the CA's key, because every backup has that key, including
 * those of earlier versions, and a rotation revokes it for former managers. With an external CA, the managers' join
 * token is used instead.
 */
export function withProof({ name, dataId, generation }: DataIdentity, tombstone: boolean, view: Reader): DataIdentity {
  const [cluster] = view.all("cluster");
  const key = cluster?.rootCa?.caKey.length ? cluster.rootCa.caKey : cluster?.rootCa?.joinTokens?.manager;
  if (!key) return { name, dataId, generation };
  const statement = JSON.stringify(["skein volume generation", cluster?.id, name, dataId, generation, tombstone]);
  return { name, dataId, generation, proof: createHmac("sha256", key).update(statement).digest("base64url") };
}

/** The first generation needs no proof, since no commit made it and it supersedes nothing. */
export function isProven(copy: ProvenCopy, view: Reader): boolean {
  if (copy.generation === 1) return true;
  const { proof } = withProof(copy, copy.tombstone, view);
  return proof !== undefined && isSameSecret(copy.proof ?? "", proof);
}
