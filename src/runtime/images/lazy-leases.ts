/**
 * Protects content that a job uses from concurrent image removal. A lease per job would cost three fsyncs, so holds are
 * tracked in memory and converted to leases only when something is about to be removed.
 */
import { type Containerd, releaseLease, type Lease, openLease } from "../containerd/client.ts";

interface Hold {
  readonly digests: ReadonlySet<string>;
  lease?: Promise<Lease> | undefined;
}

export class LazyLeases {
  readonly #containerd: Containerd;
  readonly #all = new Set<Hold>();

  constructor(containerd: Containerd) {
    this.#containerd = containerd;
  }

  /** Protects these blobs and everything that they reference until the result is disposed. */
  take(digests: readonly (string | undefined)[]): AsyncDisposable {
    const hold: Hold = { digests: new Set(digests.filter((digest) => digest !== undefined)) };
    this.#all.add(hold);
    return {
      [Symbol.asyncDispose]: async () => {
        this.#all.delete(hold);
        const lease = await hold.lease?.catch(() => undefined);
        if (lease) await releaseLease(this.#containerd, lease, false);
      },
    };
  }

  has(digest: string): boolean {
    return [...this.#all].some(({ digests }) => digests.has(digest));
  }

  /**
   * Converts every hold to a lease, and throws if that fails. Call it before releasing an image or a build cache entry.
   */
  async secure(): Promise<void> {
    // The iteration also visits holds that are added meanwhile.
    for (const hold of this.#all) {
      hold.lease ??= this.#leaseOn(hold.digests).catch((error) => {
        hold.lease = undefined;
        throw error;
      });
      await hold.lease;
    }
  }

  async #leaseOn(digests: ReadonlySet<string>): Promise<Lease> {
    const containerd = this.#containerd;
    const lease = await openLease(containerd);
    try {
      for (const id of digests) {
        await containerd.leases.addResource({ id: lease.id, resource: { id, type: "content" } }, containerd.call());
      }
    } catch (error) {
      await releaseLease(containerd, lease, false);
      throw error;
    }
    return lease;
  }
}
