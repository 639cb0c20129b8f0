/**
 * Delays locking a manager with a new autolock key until the user has seen that key. A client changes the key with one
 * request and reads it with a second. A manager that locked itself in between and then crashed could never be unlocked.
 * So the manager that serves the change keeps its previous lock, or none, until it has sent the key. A marker file
 * preserves this state across a crash.
 */
import { existsSync } from "node:fs";
import type { Cluster } from "#proto/docker/swarmkit/objects_pb.js";
import type { Logger } from "../../../../base/log.ts";
import { syncDirectory, writeFileAtomic } from "../../../../base/storage/file.ts";
import { removeTree } from "../../../../base/storage/remove-tree.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import { heldUnlockKey, unreadKeyMarker } from "../../../ca/files.ts";
import type { ControlApi } from "../../../types.ts";
import { generatesUnlockKey, unlockKeyOf, applyAutolock } from "./autolock.ts";

/**
 * After this long, the manager locks itself anyway: the client is assumed to read the key later or from another
 * manager.
 */
const READ_TIMEOUT_MS = 30_000;
const UNREAD =
  'this manager is not locked with the current unlock key, because it stopped before the key was shown. Run "docker swarm unlock-key" on it and store the key';

export interface UnlockKeyDeliveryOptions {
  readonly stateDir: string;
  readonly cluster: () => Cluster | undefined;
  readonly clock: Clock;
  readonly log: Logger;
}

export class UnlockKeyDelivery {
  readonly #options: UnlockKeyDeliveryOptions;
  readonly #marker: string;
  /** "interrupted" has no timeout: the user may believe that the change failed. */
  #state: "idle" | "changing" | "unread" | "sent" | "interrupted";
  #cancel = () => {};

  constructor(options: UnlockKeyDeliveryOptions) {
    this.#options = options;
    this.#marker = unreadKeyMarker(options.stateDir);
    this.#state = existsSync(this.#marker) ? "interrupted" : "idle";
  }

  get warnings(): string[] {
    return this.#state === "interrupted" && this.#hasNewKey() ? [UNREAD] : [];
  }

  /** Call when the cluster object has been loaded or changed. */
  follow(): void {
    const { cluster, log, stateDir } = this.#options;
    if (this.#state !== "idle" && this.#hasNewKey()) return;
    applyAutolock(stateDir, cluster(), log);
    if (this.#state === "interrupted" && cluster()) this.#release();
  }

  /** Wraps a control API to observe when the unlock key is changed and when it is read. */
  track(control: ControlApi): ControlApi {
    return {
      ...control,
      updateCluster: async (version, spec, rotation) => {
        if (!generatesUnlockKey(spec, control.cluster(), rotation.unlockKey)) {
          return control.updateCluster(version, spec, rotation);
        }
        const wasInterrupted = this.#state === "interrupted";
        writeFileAtomic(this.#marker, "");
        this.#cancel();
        this.#state = "changing";
        try {
          const updated = await control.updateCluster(version, spec, rotation);
          this.#releaseAfter("unread", READ_TIMEOUT_MS);
          return updated;
        } catch (error) {
          // The change may have been applied all the same.
          if (wasInterrupted || this.#hasNewKey()) this.#state = "interrupted";
          else this.#releaseAfter("unread", READ_TIMEOUT_MS);
          throw error;
        }
      },
      unlockKey: async () => {
        const key = await control.unlockKey();
        // Lock from a timer, so that the response with the key is sent first.
        if (this.#state !== "idle" && this.#hasNewKey()) this.#releaseAfter("sent", 0);
        return key;
      },
    };
  }

  close(): void {
    this.#cancel();
    if (this.#state === "sent") this.#release();
  }

  #hasNewKey(): boolean {
    const desired = unlockKeyOf(this.#options.cluster());
    const held = heldUnlockKey(this.#options.stateDir);
    return desired !== undefined && (held === undefined || Buffer.compare(desired, held) !== 0);
  }

  #releaseAfter(state: "unread" | "sent", ms: number): void {
    this.#cancel();
    this.#state = state;
    this.#cancel = this.#options.clock.after(ms, () => this.#release());
  }

  #release(): void {
    const { cluster, log, stateDir } = this.#options;
    this.#state = "idle";
    try {
      applyAutolock(stateDir, cluster(), log);
      removeTree(this.#marker);
      syncDirectory(stateDir);
    } catch (error) {
      log.error("failed to lock this manager's keys; retrying on the next change of the swarm", { error });
    }
  }
}
