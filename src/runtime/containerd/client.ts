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
/** How long containerd may take to be there again after its end. Calls wait so long. */
export const RECONNECT_TIMEOUT_MS = 10_000;

/** Generous: giving the connection up fails every pull and start that is in progress. */
const watchdog = { quietMs: 30_000, probeMs: 60_000 };

export interface Containerd {
  readonly namespace: string;
  /** Of the disk that its content and snapshots lie on. */
  readonly room: DiskSpace;
  /** Of one that is ours. */
  readonly files: BlobFiles | undefined;
  readonly containers: GrpcClient<typeof Containers>;
  readonly content: GrpcClient<typeof Content>;
  /** `content.write`, in bytes of the wire: what is written is large. */
  readonly writeContent: (options: CallOptions) => BytesStream;
  readonly diff: GrpcClient<typeof Diff>;
  readonly events: GrpcClient<typeof Events>;
  readonly images: GrpcClient<typeof Images>;
  readonly leases: GrpcClient<typeof Leases>;
  readonly snapshots: GrpcClient<typeof Snapshots>;
  readonly tasks: GrpcClient<typeof Tasks>;
  readonly version: GrpcClient<typeof Version>;
  /** Options of every call: the namespace header, and the lease's that shall own what the call creates. */
  call(more?: { lease?: Lease; signal?: AbortSignal; timeoutMs?: number }): CallOptions;
  close(): void;
}

export function connectContainerd(
  socketPath: string,
  namespace: string,
  room: DiskSpace,
  files?: BlobFiles,
): Containerd {
  const options = {
    // containerd is on this machine: when it was restarted, find it again at once.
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
    room,
    files,
    containers: channel.client(Containers),
    content: channel.client(Content),
    writeContent: channel.passing(Content.method.write) as Containerd["writeContent"],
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
 * A lease keeps what was created under it from containerd's garbage collector, which otherwise takes
 * any blob or snapshot that nothing refers to *yet*. It ends by itself a day later if we die.
 */
export interface Lease {
  readonly id: string;
}

/** Runs `job` under a new lease. What must stay has to be referred to when `job` ends. */
export async function withLease<T>(containerd: Containerd, job: (lease: Lease) => Promise<T>): Promise<T> {
  const lease = await openLease(containerd);
  let done: T;
  try {
    done = await job(lease);
  } catch (error) {
    // What was half-made is collected before anybody is told: it may fill the disk.
    await releaseLease(containerd, lease, true);
    throw error;
  }
  await releaseLease(containerd, lease, false);
  return done;
}

/** The leases that this process has made and not given up. */
const open = new Set<string>();
const passingLease = /^skein-[0-9a-f]{24}$/;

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

/** `sync`: what nothing else holds is gone when this resolves. */
export async function releaseLease(containerd: Containerd, { id }: Lease, sync: boolean): Promise<void> {
  await containerd.leases.delete({ id, sync }, containerd.call()).catch(() => {});
  open.delete(id);
}

/**
 * Ends the leases of work that a crash has cut off, of a daemon or of containerd. Until then a pull that is repeated finds what it
 * had. Gives whether there were any. On a containerd that others use too, one may be another engine's.
 */
export async function releaseOrphanedLeases(containerd: Containerd): Promise<boolean> {
  if (!containerd.files) return false;
  const { leases } = await containerd.leases.list({}, containerd.call());
  const lost = leases.filter(({ id }) => passingLease.test(id) && !open.has(id));
  for (const lease of lost) await releaseLease(containerd, lease, false);
  return lost.length > 0;
}

/** Resolves when what nothing holds is gone: whoever deletes a lease may wait for the collector. */
export async function collectGarbage(containerd: Containerd): Promise<void> {
  const { id } = await openLease(containerd);
  try {
    await containerd.leases.delete({ id, sync: true }, containerd.call());
  } finally {
    open.delete(id);
  }
}
