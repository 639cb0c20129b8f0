/**
 * Content that a job reads or builds on, while its image may be removed. A lease for each job would wait for the disk three times;
 * so jobs are only noted, and get their leases when something is about to be let go.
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

  /** These blobs stay, with all that they refer to, until that is disposed of. */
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

  /** Before an image or the build cache lets go of something. Throws where that would be lost to a job. */
  async secure(): Promise<void> {
    // Also those who come meanwhile.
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
