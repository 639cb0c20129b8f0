/**
 * Snapshots named by chain id, which all images with the same layers share. An unreferenced snapshot exists until the
 * garbage collector runs, and a lease accepts any name, even that of a collected snapshot. So existence must be checked
 * after the snapshot is leased.
 */
import { type Containerd, type Lease, SNAPSHOTTER } from "../containerd/client.ts";
import { ifFound, ignoreNotFound, isAlreadyExists } from "../containerd/errors.ts";

/**
 * The snapshot's creation time, or undefined if it does not exist. A collected snapshot may be recreated in another
 * directory.
 */
export async function createdAtOf(containerd: Containerd, key: string): Promise<string | undefined> {
  const found = await ifFound(containerd.snapshots.stat({ snapshotter: SNAPSHOTTER, key }, containerd.call()));
  return found && `${found.info?.createdAt?.seconds}.${found.info?.createdAt?.nanos}`;
}

export const hasChain = async (containerd: Containerd, key: string): Promise<boolean> =>
  (await createdAtOf(containerd, key)) !== undefined;

export async function leaseChain(containerd: Containerd, id: string, lease: Lease): Promise<void> {
  const resource = { id, type: `snapshots/${SNAPSHOTTER}` };
  await containerd.leases.addResource({ id: lease.id, resource }, containerd.call());
}

/** Leases the snapshot and returns whether it exists. Leasing costs an fsync, so existence is also checked first. */
export async function takeChain(containerd: Containerd, chain: string, lease: Lease): Promise<boolean> {
  if (!(await hasChain(containerd, chain))) return false;
  await leaseChain(containerd, chain, lease);
  return await hasChain(containerd, chain);
}

/** Commits the active snapshot `key` as `chain` under the lease. If the chain already exists, `key` is removed. */
export async function commitChain(containerd: Containerd, key: string, chain: string, lease: Lease): Promise<void> {
  const { snapshots } = containerd;
  const call = containerd.call({ lease });
  do {
    try {
      await snapshots.commit({ snapshotter: SNAPSHOTTER, name: chain, key }, call);
      return;
    } catch (error) {
      if (!isAlreadyExists(error)) throw error;
    }
  } while (!(await takeChain(containerd, chain, lease)));
  await ignoreNotFound(snapshots.remove({ snapshotter: SNAPSHOTTER, key }, call));
}
