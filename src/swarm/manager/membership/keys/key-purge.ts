/**
 * After a data key rotation, purges ciphertext under old keys from this manager's etcd database and then deletes those
 * keys. The managers do this one at a time. Old keys on disk mark the purge as pending.
 */
import type { Clock } from "../../../../base/time/clock.ts";
import type { Logger } from "../../../../base/log.ts";
import type { DataKeys } from "../../../store/data-keys.ts";
import type { EtcdClient } from "../../../store/etcd/client.ts";
import { purgeHistory } from "../../../store/etcd/reencrypt.ts";
import { ReconcileLoop } from "../../common/loop.ts";

/**
 * The delay between managers. It exceeds the time for which a typical database is blocked, so the others retain a
 * quorum.
 */
const STAGGER_MS = 1_000;

export interface KeyPurgeOptions {
  readonly keys: DataKeys;
  readonly client: () => EtcdClient;
  readonly nodeId: string;
  /** This manager's index among all managers. */
  readonly turn: () => number;
  readonly clock: Clock;
  readonly log: Logger;
}

export class KeyPurge {
  readonly #options: KeyPurgeOptions;
  readonly #loop: ReconcileLoop;
  readonly #closing = new AbortController();
  readonly #stopFollowing: () => void;

  constructor(options: KeyPurgeOptions) {
    this.#options = options;
    const { clock, keys, log } = options;
    this.#loop = new ReconcileLoop({
      name: "data key purge",
      clock,
      log,
      debounceMs: 0,
      work: () => this.#purge(),
    });
    this.#stopFollowing = keys.onRing(() => this.#mark());
    this.#mark();
  }

  close(): void {
    this.#closing.abort(new Error("the manager is stopping"));
    this.#stopFollowing();
    this.#loop.close();
  }

  #mark(): void {
    const { keys, turn } = this.#options;
    if (keys.unneeded.length > 0) this.#loop.markIn(turn() * STAGGER_MS);
  }

  async #purge(): Promise<void> {
    const { client, keys, log, nodeId } = this.#options;
    const { unneeded } = keys;
    if (unneeded.length === 0) return;
    await purgeHistory(client, nodeId, this.#closing.signal);
    // A key that is unneeded never becomes needed again.
    keys.forget(unneeded);
    log.info("deleted old data keys", { generations: unneeded.map(({ generation }) => generation).join() });
  }
}
