/** Resolves the mounts of an image's files without a container. */
import { hexId } from "../../base/id.ts";
import { type Containerd, SNAPSHOTTER, withLease } from "../containerd/client.ts";
import type { SnapshotMount } from "../rootfs.ts";

/**
 * Returns the mounts of a committed snapshot. They name the layer directories, so the view can be removed immediately.
 */
export async function viewOf(containerd: Containerd, parent: string): Promise<readonly SnapshotMount[]> {
  return await withLease(containerd, async (lease) => {
    const call = containerd.call({ lease });
    const key = `view-${hexId().slice(0, 24)}`;
    const { mounts } = await containerd.snapshots.view({ snapshotter: SNAPSHOTTER, key, parent }, call);
    await containerd.snapshots.remove({ snapshotter: SNAPSHOTTER, key }, call);
    return mounts;
  });
}
