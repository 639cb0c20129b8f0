/** Typed clients of the containerd services that Skein uses, all on one channel and in one containerd namespace. */
import { Containers } from "#proto/containerd/services/containers/v1/containers_pb.js";
import { Content } from "#proto/containerd/services/content/v1/content_pb.js";
import { Diff } from "#proto/containerd/services/diff/v1/diff_pb.js";
import { Events } from "#proto/containerd/services/events/v1/events_pb.js";
import { Images } from "#proto/containerd/services/images/v1/images_pb.js";
import { Leases } from "#proto/containerd/services/leases/v1/leases_pb.js";
import { Snapshots } from "#proto/containerd/services/snapshots/v1/snapshots_pb.js";
import { Tasks } from "#proto/containerd/services/tasks/v1/tasks_pb.js";
import { Version } from "#proto/containerd/services/version/v1/version_pb.js";
import { type BytesStream, type CallOptions, Channel, credentials, type GrpcClient } from "../../base/grpc/grpc.ts";
import { hexId } from "../../base/id.ts";
import type { BlobFiles } from "../images/blob-files.ts";
import type { DiskSpace } from "../images/disk-space.ts";

export const SNAPSHOTTER = "overlayfs";
/** How long calls wait for containerd to come back after it exits. */
export const RECONNECT_TIMEOUT_MS = 10_000;

/** The timeouts are generous, because dropping the connection fails every pull and start in progress. */
const watchdog = { quietMs: 30_000, probeMs: 60_000 };

export interface Containerd {
  readonly namespace: string;
  /** Free space on the disk that holds content and snapshots. */
  readonly diskSpace: DiskSpace;
  /** Direct access to blob files; only for a containerd that Skein manages. */
  readonly files: BlobFiles | undefined;
  readonly containers: GrpcClient<typeof Containers>;
  readonly content: GrpcClient<typeof Content>;
  /** `content.write` with pre-encoded messages, which avoids copying large payloads. */
  readonly writeContent: (options: CallOptions) => BytesStream;
  readonly diff: GrpcClient<typeof Diff>;
  readonly events: GrpcClient<typeof Events>;
  readonly images: GrpcClient<typeof Images>;
  readonly leases: GrpcClient<typeof Leases>;
  readonly snapshots: GrpcClient<typeof Snapshots>;
  readonly tasks: GrpcClient<typeof Tasks>;
  readonly version: GrpcClient<typeof Version>;
  /** Builds call options: the namespace header, and the header of the lease that will own what the call creates. */
  call(more?: { lease?: Lease; signal?: AbortSignal; timeoutMs?: number }): CallOptions;
  close(): void;
}

export function connectContainerd(
  socketPath: string,
  namespace: string,
  diskSpace: DiskSpace,
  files?: BlobFiles,
): Containerd {
  const options = {
    // containerd is local, so reconnect quickly after a restart.
    "grpc.initial_reconnect_backoff_ms": 50,
    "grpc.max_reconnect_backoff_ms": 500,
    "grpc.use_local_subchannel_pool": 1,
  };
  const channel = new Channel(
    `unix:${socketPath}`,
    credentials.createInsecure(),
    options,
    RECONNECT_TIMEOUT_MS,
    watchdog,
  );
  const plain: CallOptions = { metadata: { "containerd-namespace": namespace } };
  return {
    namespace,
    diskSpace,
    files,
    containers: channel.client(Containers),
    content: channel.client(Content),
    writeContent: channel.passthrough(Content.method.write) as Containerd["writeContent"],
    diff: channel.client(Diff),
    events: channel.client(Events),
    images: channel.client(Images),
    leases: channel.client(Leases),
    snapshots: channel.client(Snapshots),
    tasks: channel.client(Tasks),
    version: channel.client(Version),
    call(more) {
      if (!more) return plain;
      const { lease, ...rest } = more;
      const metadata: Record<string, string> = { "containerd-namespace": namespace };
      if (lease) metadata["containerd-lease"] = lease.id;
      return { metadata, ...rest };
    },
    close: () => channel.close(),
  };
}

/**
 * A lease protects new blobs and snapshots from containerd's garbage collector until something references them. It
 * expires after a day, in case the daemon crashes.
 */
export interface Lease {
  readonly id: string;
}

/** Runs `job` under a new lease. Anything that must survive has to be referenced by the time `job` returns. */
export async function withLease<T>(containerd: Containerd, job: (lease: Lease) => Promise<T>): Promise<T> {
  const lease = await openLease(containerd);
  let done: T;
  try {
    done = await job(lease);
  } catch (error) {
    // Collect partial results before reporting the error, because they may fill the disk.
    await releaseLease(containerd, lease, true);
    throw error;
  }
  await releaseLease(containerd, lease, false);
  return done;
}

/** The leases that this process holds. */
const open = new Set<string>();
const temporaryLease = /^skein-[0-9a-f]{24}$/;

export async function openLease(containerd: Containerd): Promise<Lease> {
  const expire = new Date(Date.now() + 24 * 3600_000).toISOString();
  const id = `skein-${hexId().slice(0, 24)}`;
  open.add(id);
  try {
    await containerd.leases.create({ id, labels: { "containerd.io/gc.expire": expire } }, containerd.call());
  } catch (error) {
    open.delete(id);
    throw error;
  }
  return { id };
}

/** With `sync`, resolves after unreferenced resources have been collected. */
export async function releaseLease(containerd: Containerd, { id }: Lease, sync: boolean): Promise<void> {
  await containerd.leases.delete({ id, sync }, containerd.call()).catch(() => {});
  open.delete(id);
}

/**
 * Releases the leases of operations that a crash of the daemon or containerd interrupted, and returns whether there
 * were any. Until then, a retried pull can reuse their content. Does nothing on a shared containerd, where a lease may
 * belong to another engine.
 */
export async function releaseOrphanedLeases(containerd: Containerd): Promise<boolean> {
  if (!containerd.files) return false;
  const { leases } = await containerd.leases.list({}, containerd.call());
  const lost = leases.filter(({ id }) => temporaryLease.test(id) && !open.has(id));
  for (const lease of lost) await releaseLease(containerd, lease, false);
  return lost.length > 0;
}

/** Runs containerd's garbage collector and waits for it, by deleting a lease synchronously. */
export async function collectGarbage(containerd: Containerd): Promise<void> {
  const { id } = await openLease(containerd);
  try {
    await containerd.leases.delete({ id, sync: true }, containerd.call());
  } finally {
    open.delete(id);
  }
}
