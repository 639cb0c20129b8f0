/**
 * A manager whose certificate has expired signs a new one with the root key from its own copy of the store.
 *
 * Its etcd cannot serve that key: it refuses the expired certificate, and needs a quorum of managers that may all be in
 * the same state. So it is read through `store-copy.ts`.
 */
import { NodeRole } from "#proto/docker/swarmkit/types_pb.js";
import {
  createCsr,
  DEFAULT_NODE_EXPIRY_MS,
  keyMatches,
  MANAGER_OU,
  MIN_NODE_EXPIRY_MS,
  rootCsr,
  signCsr,
} from "../../../ca/certificates.ts";
import { type NodeCredentials, readUncheckedCredentials } from "../../../ca/files.ts";
import { hasEtcdData } from "../../../store/etcd/supervisor.ts";
import { signerOf } from "./signing.ts";
import { durationMs } from "../../common/defaults.ts";
import { extended, readStoreCopy, type StoreCopyOptions } from "../store/store-copy.ts";

/**
 * A new certificate chain for the node's current key, or undefined if this host has no root key. It starts when the old
 * one did, so it stays valid if the expiry came from a wrong clock that is corrected later.
 *
 * If the current key's certificate was lost, the result is the store's copy of it, or else has a new key.
 */
export async function signOwnCertificate(
  options: StoreCopyOptions,
): Promise<Pick<NodeCredentials, "certPem" | "keyPem"> | undefined> {
  const { clock, stateDir } = options;
  const credentials = readUncheckedCredentials(stateDir);
  if (credentials?.identity.ou !== MANAGER_OU || !hasEtcdData(stateDir)) return undefined;
  const { view } = await readStoreCopy(credentials, options);
  const cluster = view.get("cluster", credentials.identity.o);
  const node = view.get("node", credentials.identity.cn);
  if (!cluster || node?.role !== NodeRole.MANAGER) return undefined;
  const isLost = !keyMatches(credentials.certPem, credentials.keyPem);
  const stored = new TextDecoder().decode(node.certificate?.certificate);
  if (isLost && stored && keyMatches(stored, credentials.keyPem))
    return { certPem: stored, keyPem: credentials.keyPem };
  const { addresses, crossing, root } = signerOf(cluster);
  if (root.keyPem === "" || addresses.length > 0) return undefined;
  const configured = durationMs(cluster.spec?.caConfig?.nodeCertExpiry, 0);
  const lifeMs = configured < MIN_NODE_EXPIRY_MS ? DEFAULT_NODE_EXPIRY_MS : configured;
  const { csrPem, keyPem } = isLost ? await createCsr() : { ...credentials, ...(await rootCsr(credentials)) };
  const certPem = await signCsr({
    root,
    csrPem,
    cn: node.id,
    ou: MANAGER_OU,
    o: cluster.id,
    ...extended(credentials, clock.now() + lifeMs),
    intermediatesPem: crossing?.intermediatesPem ?? "",
  });
  return { certPem, keyPem };
}
