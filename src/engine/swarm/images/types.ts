/** What the modules of this folder need from the engine, and the documents that nodes exchange about images. */
import type { Logger } from "../../../base/log.ts";
import type { Clock } from "../../../base/time/clock.ts";
import type { ImageStore } from "../../../runtime/types.ts";
import type { SwarmNode } from "../../../swarm/types.ts";
import type { Events } from "../../types.ts";

export interface ImageHost {
  readonly store: ImageStore;
  readonly node: () => SwarmNode | undefined;
  /** Whether gossip suspects a host. */
  readonly isSilent: (host: string) => boolean | undefined;
  readonly events: Pick<Events, "emit">;
  readonly clock: Clock;
  readonly log: Logger;
}

/** The blobs of one image, on this node or behind a connection. */
export interface BlobProvider {
  /** The digest of the image's manifest, or of an index that lists it. */
  readonly top: string;
  /** The chunks must be read to their end before the next call. Their content is not verified. */
  open(digest: string, offset: number): Promise<{ size: number; chunks: AsyncIterable<Uint8Array> }>;
}

/** Which of a node's images the swarm refers to, by id. */
export interface ImageUses {
  /** Images that are pinned by a service, by its previous spec or by a task that has not ended. */
  readonly pinned: readonly string[];
  /** Images that such a service, spec or task refers to by name or digest, without a pin. */
  readonly named: readonly string[];
  /** Images that are pinned by a task that has ended. */
  readonly former: readonly string[];
  /** Images that a rollback would run, to a service's previous spec or to a stack's release. */
  readonly rollback: readonly string[];
}
