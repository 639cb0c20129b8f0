/**
 * Reads a manager's store when its etcd cannot serve it, for lack of a quorum or of a valid certificate. A copy of the
 * data runs briefly as a cluster of one, under a throwaway CA. The real data is only read.
 */
import { constants } from "node:fs";
import { cp } from "node:fs/promises";
import { join } from "node:path";
import type { Logger } from "../../../../base/log.ts";
import { removeTree } from "../../../../base/storage/remove-tree.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import {
  createCsr,
  createRootCa,
  MANAGER_OU,
  MIN_NODE_EXPIRY_MS,
  signCsr,
  validityOf,
} from "../../../ca/certificates.ts";
import { type NodeCredentials, writeCredentials } from "../../../ca/files.ts";
import { DataKeys } from "../../../store/data-keys.ts";
import { EtcdBackend } from "../../../store/etcd/backend.ts";
import { connectEtcd } from "../../../store/etcd/client.ts";
import { EtcdSupervisor, etcdDir } from "../../../store/etcd/supervisor.ts";
import { ObjectTables, type Reader } from "../../../store/memory.ts";

export interface StoreCopyOptions {
  readonly stateDir: string;
  readonly clock: Clock;
  readonly log: Logger;
}

/** Signing parameters for a validity from the start of the current certificate to `until`. */
export function extended({ certPem }: NodeCredentials, until: number): { now: number; expiryMs: number } {
  const { notBefore } = validityOf(certPem);
  return { now: notBefore, expiryMs: until - notBefore };
}

export async function readStoreCopy(
  credentials: NodeCredentials,
  { clock, log, stateDir }: StoreCopyOptions,
): Promise<{ revision: bigint; view: Reader }> {
  const { cn, o } = credentials.identity;
  const scratch = join(stateDir, "renewal");
  await using undo = new AsyncDisposableStack();
  undo.defer(() => removeTree(scratch));
  // Leave the other files of an interrupted attempt: the supervisor uses them to find and stop that attempt's etcd.
  const data = join(etcdDir(scratch), "data");
  removeTree(data);
  const validity = extended(credentials, clock.now() + MIN_NODE_EXPIRY_MS);
  const root = await createRootCa(validity.now);
  const { csrPem, keyPem } = await createCsr();
  const certPem = await signCsr({ root, csrPem, cn, ou: MANAGER_OU, o, ...validity });
  const throwaway = { rootPem: root.certPem, certPem, keyPem };
  writeCredentials(scratch, throwaway);
  await cp(join(etcdDir(stateDir), "data"), data, { recursive: true, mode: constants.COPYFILE_FICLONE });
  const etcd = await EtcdSupervisor.start({
    stateDir: scratch,
    name: cn,
    binary: "etcd",
    forceNewCluster: true,
    clock,
    log,
  });
  undo.defer(() => etcd.stop());
  const client = connectEtcd(etcd.address, { ...credentials, ...throwaway });
  undo.defer(() => client.close());
  const keys = new DataKeys({ keys: credentials.dataKeys, save: () => {} });
  const backend = new EtcdBackend(() => client, cn, clock, log, { keys });
  undo.defer(() => backend.close());
  const { entries, revision } = await backend.load();
  const view = new ObjectTables();
  for (const { kind, object } of entries) view.put(kind, object() as never);
  return { revision, view };
}
