/**
 * Snapshots that are named by their chain of layers, and so shared by all images with these layers. One that no image has any
 * more is there until the garbage collector runs, at a time of its own, and a lease takes any name, also of what is gone. So only
 * a look after the hold tells that a snapshot stays.
 */
import { type Containerd, type Lease, SNAPSHOTTER } from "../containerd/client.ts";
import { ifFound, ignoreNotFound, isAlreadyExists } from "../containerd/errors.ts";

/** When it was made: one that was collected may be made anew, in another place. Undefined where it is not there. */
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

/** Whether it is there, and stays as long as the lease. A hold waits for the disk: none is taken for what is not there. */
export async function takeChain(containerd: Containerd, chain: string, lease: Lease): Promise<boolean> {
  if (!(await hasChain(containerd, chain))) return false;
  await leaseChain(containerd, chain, lease);
  return await hasChain(containerd, chain);
}

/** What was written into the snapshot `key` becomes the chain, under the lease. Where that is there already, `key` goes. */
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
