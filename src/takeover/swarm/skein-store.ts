/** Fills and reads a Skein manager's etcd from outside the daemon. */
import { isDeepStrictEqual } from "node:util";
import { SkeinError, unavailable } from "../../base/errors.ts";
import { nullLogger } from "../../base/log.ts";
import { systemClock } from "../../base/time/clock.ts";
import type { NodeCredentials } from "../../swarm/ca/files.ts";
import type { StoreBackend } from "../../swarm/store/backend.ts";
import { DataKeys } from "../../swarm/store/data-keys.ts";
import { EtcdBackend } from "../../swarm/store/etcd/backend.ts";
import { connectEtcd } from "../../swarm/store/etcd/client.ts";
import { EtcdSupervisor, runningEtcd } from "../../swarm/store/etcd/supervisor.ts";
import { ObjectTables, type Reader } from "../../swarm/store/memory.ts";
import { encode, objectKinds, withVersion } from "../../swarm/store/objects.ts";
import type { Write } from "../../swarm/store/transaction.ts";
import type { ImportedObjects } from "./convert.ts";

/** The size of one batch of writes, well below etcd's limits for a transaction. */
const BATCH_OBJECTS = 1_000;
const BATCH_BYTES = 4 << 20;

/**
 * Runs `work` on this directory's store, in an etcd that is stopped afterwards. With `share`, an etcd that already runs
 * belongs to the daemon and is left running.
 */
export async function withStore<T>(
  { stateDir, credentials, share }: { stateDir: string; credentials: NodeCredentials; share: boolean },
  work: (backend: StoreBackend) => Promise<T>,
): Promise<T> {
  await using undo = new AsyncDisposableStack();
  const name = credentials.identity.cn;
  const clock = systemClock;
  const log = nullLogger;
  const shared = share ? runningEtcd(stateDir) : undefined;
  let address = `127.0.0.1:${shared?.record.clientPort}`;
  if (!shared) {
    const peers = { addrOf: () => undefined, credentials: () => credentials };
    const etcd = await EtcdSupervisor.start({
      stateDir,
      name,
      binary: "etcd",
      forceNewCluster: false,
      peers,
      clock,
      log,
    });
    undo.defer(() => etcd.stop());
    if (etcd.failure) throw unavailable(etcd.failure.message);
    address = etcd.address;
  }
  const client = connectEtcd(address, credentials);
  undo.defer(() => client.close());
  const keys = new DataKeys({ keys: credentials.dataKeys, save: () => {} });
  const backend = new EtcdBackend(() => client, name, clock, log, { keys });
  undo.defer(() => backend.close());
  return await work(backend);
}

export async function loadObjects(backend: StoreBackend): Promise<{ objects: Reader; revision: bigint }> {
  const { entries, revision } = await backend.load();
  const objects = new ObjectTables();
  for (const entry of entries) {
    const object = entry.object();
    if (object) objects.put(entry.kind, object);
  }
  return { objects, revision };
}

/**
 * Writes to an empty backend directly, because a transaction would overwrite the times by which a slot's tasks are
 * ordered.
 */
export async function fillStore(
  backend: StoreBackend,
  { highestSpecVersion, objects }: ImportedObjects,
): Promise<void> {
  const commit = async (writes: Write[]) => {
    const { applied, revision } = await backend.commit(writes);
    if (!applied) throw new SkeinError("conflict", "the swarm store is not empty");
    return revision;
  };
  // Load first, because the load waits for etcd's first election. A write sent earlier would hang until its timeout.
  let { revision } = await backend.load();
  while (revision <= highestSpecVersion) revision = await commit([]);
  let batch: Write[] = [];
  let bytes = 0;
  for (const kind of objectKinds) {
    for (const object of objects.all(kind)) {
      batch.push({ kind, id: object.id, base: 0n, object });
      bytes += encode(kind, object).length;
      if (batch.length < BATCH_OBJECTS && bytes < BATCH_BYTES) continue;
      await commit(batch);
      [batch, bytes] = [[], 0];
    }
  }
  await commit(batch);
}

/** Throws unless both hold the same objects, whatever their versions. */
export function checkSameObjects(expected: Reader, found: Reader): void {
  for (const kind of objectKinds) {
    for (const id of new Set([...expected.all(kind), ...found.all(kind)].map((object) => object.id))) {
      const [a, b] = [expected, found].map((side) => {
        const object = side.get(kind, id);
        return object && encode(kind, withVersion(object, 0n));
      });
      if (!isDeepStrictEqual(a, b)) throw new SkeinError("internal", `${kind} ${id} was not stored as it was written`);
    }
  }
}
