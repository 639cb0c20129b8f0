/**
 * Rotates the data key; runs on the leader only. `use` generates a key and persists it on a quorum of managers before
 * the keyring refers to it. Re-encryption continues in the background and survives a leader change.
 *
 * The data key is rotated before the unlock key changes. The unlock key is in the store, so under the old data key it
 * would expose all later keys to anyone who had copied a disk. For the same reason data keys never pass through the
 * store, even encrypted: the node's private key, which could be used for that, was on the copied disk too.
 */
import { randomBytes } from "node:crypto";
import { Mutex } from "../../../../base/async.ts";
import type { Logger } from "../../../../base/log.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import { KEY_BYTES } from "../../../ca/encryption-at-rest.ts";
import type { DataKey } from "../../../ca/files.ts";
import type { DataKeys } from "../../../store/data-keys.ts";
import type { EtcdBackend } from "../../../store/etcd/backend.ts";
import type { EtcdClient } from "../../../store/etcd/client.ts";
import { reencryptValues } from "../../../store/etcd/reencrypt.ts";
import { changedTo, isSafe, type KeyringResponse, nextGeneration, settled } from "../../../store/keyring.ts";
import { ReconcileLoop } from "../../common/loop.ts";
import { noLeader } from "./errors.ts";
import type { EtcdMember } from "./plan.ts";

export interface DataKeyRotationOptions {
  readonly keys: DataKeys;
  readonly backend: Pick<EtcdBackend, "guards" | "putRing">;
  readonly client: () => EtcdClient;
  readonly members: { list(): Promise<EtcdMember[]> };
  readonly nodeId: string;
  /** Sends the key to a manager. */
  readonly sendKey: (nodeId: string, key: DataKey) => Promise<KeyringResponse>;
  readonly clock: Clock;
  readonly log: Logger;
}

export class DataKeyRotation {
  readonly #options: DataKeyRotationOptions;
  readonly #loop: ReconcileLoop;
  readonly #closing = new AbortController();
  readonly #stopFollowing: () => void;
  readonly #changes = new Mutex();

  constructor(options: DataKeyRotationOptions) {
    this.#options = options;
    const { clock, keys, log } = options;
    this.#loop = new ReconcileLoop({
      name: "re-encryption",
      clock,
      log,
      debounceMs: 50,
      // A rotation must not overlap with this: both write the keyring, and this changes the objects' versions.
      work: () => this.#changes.run(() => this.#reencrypt()),
    });
    this.#stopFollowing = keys.onRing(() => this.#loop.mark());
    this.#loop.mark();
  }

  close(): void {
    this.#closing.abort(noLeader());
    this.#stopFollowing();
    this.#loop.close();
  }

  /** Runs `work` after writes have switched to a new data key and before re-encryption starts. Calls are serialized. */
  use(work: () => Promise<void>): Promise<void> {
    return this.#changes.run(async () => {
      await this.#change();
      await work();
    });
  }

  async #change(): Promise<void> {
    const { backend, sendKey, keys, log, members, nodeId } = this.#options;
    const key = { generation: nextGeneration(keys.ring), key: randomBytes(KEY_BYTES) };
    keys.add([key]);
    keys.save();
    const others = (await members.list()).filter((member) => member.nodeId !== nodeId);
    const responses = await Promise.all(
      others.map(async (member) => ({ member, answer: await sendKey(member.nodeId, key) })),
    );
    const voting = responses.filter(({ member }) => !member.learner).map(({ answer }) => answer);
    if (!isSafe(voting)) throw noLeader();
    if (!(await backend.putRing(changedTo(key)))) throw noLeader();
    log.info("rotated the swarm store's data key", { generation: key.generation });
  }

  async #reencrypt(): Promise<void> {
    const { backend, client, clock, keys, log } = this.#options;
    const { revision, ring } = keys;
    if (!ring?.changing) return;
    const signal = this.#closing.signal;
    const count = await reencryptValues({ backend, client, clock, keys, signal });
    // If the keyring changed again meanwhile, all values must be checked again.
    if (keys.revision !== revision) return this.#loop.mark();
    if (!(await backend.putRing(settled(ring)))) throw noLeader();
    log.info("re-encrypted the swarm store with the new data key", { generation: ring.generation, values: count });
  }
}
