/**
 * Finds what moves of volumes between nodes have left in Skein's volumes directory. A move seals its volume, so that no
 * container can use it, and leaves a tombstone: a record of the node that the volume went to. Docker understands
 * neither, so tombstones and old copies stay where they are, and an unfinished move prevents the conversion.
 */
import { join } from "node:path";
import { namesIn } from "../../base/storage/file.ts";
import { readVolume } from "../../engine/store/volume-record.ts";
import { transferEntries } from "../../engine/volumes/transfer/directories.ts";
import { oldCopyPaths } from "../../engine/volumes/transfer/old-copies.ts";
import type { EngineControl } from "../engines/control.ts";
import { refuse, warn } from "../swarm/findings.ts";
import type { TakeoverFinding } from "../swarm/types.ts";

type Engine = Pick<EngineControl, "name" | "root">;

function sealOn(engine: Engine, name: string) {
  const dir = join(engine.root, "volumes", name);
  const hasRecord = engine.name === "Skein" && namesIn(dir).includes("volume.json");
  return hasRecord ? readVolume(dir, name)?.sealed : undefined;
}

/** Whether an entry of the volumes' directory stays with Skein. */
export const isLeftByMove = (engine: Engine, name: string): boolean =>
  (engine.name === "Skein" && transferEntries.includes(name)) || sealOn(engine, name) !== undefined;

/** The volumes whose move or restore has not ended. */
export const sealedVolumes = (engine: Engine): string[] =>
  namesIn(join(engine.root, "volumes")).filter((name) => {
    const sealed = sealOn(engine, name);
    return sealed !== undefined && sealed.movedTo === undefined;
  });

export function moveFindings(skein: Engine): TakeoverFinding[] {
  const dir = join(skein.root, "volumes");
  const tombstones = namesIn(dir).flatMap((name) => {
    const movedTo = sealOn(skein, name)?.movedTo;
    if (movedTo === undefined) return [];
    const problem = `it has moved to node ${movedTo}, and Docker would create an empty one for a task that names it`;
    return warn(`volume ${name}`, problem, "keep its services off this node");
  });
  const oldCopies = oldCopyPaths(dir).map((path) =>
    warn(path, "this old copy stays where it is", `move it before you delete ${skein.root}`),
  );
  return [
    ...sealedVolumes(skein).map((name) =>
      refuse(
        `volume ${name}`,
        "it is sealed, because its move or restore has not ended",
        "wait for that, or cancel it",
      ),
    ),
    ...tombstones,
    ...oldCopies,
  ];
}
