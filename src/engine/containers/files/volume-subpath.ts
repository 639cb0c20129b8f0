/**
 * Mounts volume subpaths (`--mount type=volume,volume-subpath=…`) and images (`--mount type=image`).
 *
 * Containers control a volume's content, so the subpath is opened one component at a time inside the volume, and the
 * open descriptor is what gets mounted. Symlinks created meanwhile cannot redirect it. The OCI runtime needs a path in
 * its own mount namespace, so during the start the subpath is bind-mounted in a directory that only the daemon can
 * write to.
 */
import { join } from "node:path";
import { invalid, SkeinError } from "../../../base/errors.ts";
import { hexId } from "../../../base/id.ts";
import { bindMount, touch, unmount } from "../../../kernel/mounts/mount.ts";
import type { MountPoint } from "../../store/container-record.ts";
import { type FileInRoot, openInRoot } from "../../../runtime/paths/open-in-root.ts";
import { namesIn } from "../../../base/storage/file.ts";
import {
  constants,
  lstatSync,
  mkdirSync,
  mkdirWithParents,
  rmdirSync,
  unlinkSync,
} from "../../../runtime/paths/calls.ts";
import { trustedPath } from "../../../runtime/paths/byte-paths.ts";

export const placesIn = (run: string): string => join(run, "parts");

export interface VolumeParts extends Disposable {
  /** Returns a path to the subpath, valid until this object is disposed. */
  partOf(mount: Pick<MountPoint, "image" | "name" | "source" | "subpath">): string;
  /** Mounts the images that `mounts` refer to. Call this before `partOf` for an image mount. */
  openImages(
    mounts: readonly MountPoint[],
    mountImage: (imageId: string, place: string) => Promise<void>,
  ): Promise<void>;
}

/** Creates the temporary mounts for one start, below the run directory. */
export function openParts(run: string): VolumeParts {
  const places: string[] = [];
  const images = new Map<string, string>();
  const makePlace = (): string => {
    mkdirWithParents(trustedPath(placesIn(run)), 0o700);
    return join(placesIn(run), hexId().slice(0, 16));
  };
  return {
    async openImages(mounts, mountImage) {
      for (const image of new Set(mounts.flatMap((mount) => mount.image || []))) {
        const place = makePlace();
        mkdirSync(trustedPath(place));
        places.push(place);
        await mountImage(image, place);
        images.set(image, place);
      }
    },
    partOf({ image, name, subpath, ...mount }) {
      const whole = images.get(image);
      if (whole !== undefined && subpath === "") return whole;
      const source = whole ?? mount.source;
      const shown = `${image === "" ? source : name}/${subpath}`;
      using part = openPart(source, subpath, shown, image === "");
      const kind = part.stat.mode & constants.S_IFMT;
      if (kind !== constants.S_IFDIR && kind !== constants.S_IFREG) {
        throw invalid(`cannot mount ${shown}: it is neither a directory nor a file`);
      }
      const place = makePlace();
      if (kind === constants.S_IFDIR) mkdirSync(trustedPath(place));
      else touch(place);
      places.push(place);
      // Recursive, because the volume may itself be a mount.
      bindMount(part.self, place, { recursive: true });
      return place;
    },
    [Symbol.dispose]() {
      // Unmount an image's subpath before the image.
      for (const place of places.reverse()) clear(place);
    },
  };
}

/** Removes the temporary mounts that a crash during a start left behind. */
export function sweepParts(run: string): void {
  for (const name of namesIn(placesIn(run))) clear(join(placesIn(run), name));
}

function clear(place: string): void {
  unmount(place);
  // Never delete recursively: if it were still mounted, that would delete the volume's files.
  if (lstatSync(trustedPath(place)).isDirectory()) rmdirSync(trustedPath(place));
  else unlinkSync(trustedPath(place));
}

/**
 * Opens a subpath. `beneath` is set for volumes and rejects absolute symlinks, which could expose files that the
 * subpath is meant to hide. In an image, an absolute symlink is resolved against the image's root.
 */
export function openPart(source: string, subpath: string, shown: string, beneath: boolean): FileInRoot {
  try {
    return openInRoot(source, subpath, { shown, beneath, leaf: true });
  } catch (error) {
    if (!(error instanceof SkeinError) || error.code !== "notFound") throw error;
    throw invalid(`cannot access path ${shown}: no such file or directory`);
  }
}
