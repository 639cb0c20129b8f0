/**
 * The volumes and images that pruning must spare, because services pinned to this node need them. The managers send the
 * list. It is stored on disk, because a user may prune after a daemon restart while no manager is reachable.
 */
import { isDeepStrictEqual } from "node:util";
import { messageOf } from "../../base/errors.ts";
import { type Decoded, list, str, struct } from "../../base/go-json.ts";
import type { Logger } from "../../base/log.ts";
import { readFileIfAny, writeFileAtomic } from "../../base/storage/file.ts";
import { parseDocument } from "../../base/storage/storage-versions.ts";

/** Each image is given by its ID, its full name or a repo digest. */
const exemptions = struct({ volumes: list(str), images: list(str) });
type Exemptions = Decoded<typeof exemptions>;

export class PruneExemptions {
  readonly #path: string;
  #stored: Exemptions | undefined;
  #volumes: ReadonlySet<string>;
  #images: ReadonlySet<string>;

  constructor(path: string, log: Logger) {
    this.#path = path;
    try {
      this.#stored = exemptions(parseDocument("prune exemptions", readFileIfAny(path) ?? "{}"), "");
    } catch (error) {
      log.warn("failed to read which volumes are pinned; pruning does not spare them until a manager is reached", {
        path,
        error: messageOf(error),
      });
    }
    this.#volumes = new Set(this.#stored?.volumes);
    this.#images = new Set(this.#stored?.images);
  }

  /**
   * Replaces the list. It takes effect in memory even if the write throws, because users prune when the disk is full.
   */
  set(next: Exemptions): void {
    this.#volumes = new Set(next.volumes);
    this.#images = new Set(next.images);
    if (isDeepStrictEqual(next, this.#stored)) return;
    writeFileAtomic(this.#path, JSON.stringify(next));
    this.#stored = next;
  }

  hasVolume(name: string): boolean {
    return this.#volumes.has(name);
  }

  hasImage(image: { id: string; references: readonly string[]; repoDigests: readonly string[] }): boolean {
    return [image.id, ...image.references, ...image.repoDigests].some((name) => this.#images.has(name));
  }
}
