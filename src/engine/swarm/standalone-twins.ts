/** Finds the standalone containers that may write to a pinned task's files with its program. Only the node knows them. */
import { posix } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { create } from "@bufbuild/protobuf";
import { type PossibleTwin, PossibleTwinSchema, type StartCheck } from "#proto/docker/swarmkit/objects_pb.js";
import { imageRepository } from "../../base/image-reference.ts";
import { labelValue } from "../../base/labels/values.ts";
import type { Image } from "../../runtime/types.ts";
import { storageName } from "../../swarm/volumes/storage.ts";
import type { EngineContext } from "../context.ts";
import type { ContainerRecord, MountPoint } from "../store/container-record.ts";
import { SERVICE_NAME_LABEL } from "./container.ts";

const sourceOf = ({ name, source }: MountPoint): string => name || posix.resolve(source);
const writtenMounts = ({ mounts }: ContainerRecord): MountPoint[] =>
  mounts.filter(({ type, rw }) => rw && (type === "volume" || type === "bind"));

const isSameProgram = (a: ContainerRecord, b: ContainerRecord): boolean =>
  isDeepStrictEqual([a.path, a.args], [b.path, b.args]) &&
  (a.imageId === b.imageId || imageRepository(a.config.Image) === imageRepository(b.config.Image));

/** Whether `b` has each variable of `a`. An image's defaults do not count, because they differ between its versions. */
function hasVariablesOf(images: (id: string) => Image | undefined, a: ContainerRecord, b: ContainerRecord): boolean {
  const defaults = images(a.imageId)?.config.Env ?? [];
  return a.config.Env.every((variable) => defaults.includes(variable) || b.config.Env.includes(variable));
}

/** `task` is the task's container, which has the effective command. The caller compares the directories. */
export async function standaloneTwins(
  ctx: EngineContext,
  task: ContainerRecord,
  check: StartCheck,
): Promise<PossibleTwin[]> {
  const images = await ctx.runtime.images.finder();
  const override = `skein service pin --multiple-writers ${task.config.Labels[SERVICE_NAME_LABEL]}`;
  return ctx.registry.all().flatMap(({ record, up, holdsVolumes, restarts }) => {
    const mayWrite = up || holdsVolumes || restarts > 0 || record.state.status === "restarting";
    if (record.task || !mayWrite || !isSameProgram(task, record)) return [];
    if (labelValue(record.config.Labels, "skein.placement.writers") === "multiple") return [];
    const holds = check.isFirstStart && hasVariablesOf(images, task, record) && hasVariablesOf(images, record, task);
    return writtenMounts(task).flatMap((mount) => {
      const own = check.directories.find(({ source }) => source === sourceOf(mount));
      const theirs = writtenMounts(record).find(({ target }) => target === mount.target);
      if (!own || !theirs) return [];
      const writer = `container ${record.name}, which writes to ${storageName(own.source)} with the same`;
      const problem = holds
        ? `waiting for ${writer} image, command and environment. ` +
          `If this service replaces it, run 'docker stop ${record.name}' on the task's node, and the task starts by itself. ` +
          "Then remove the container, so that it cannot restart"
        : `started beside ${writer} program. Two writers corrupt a database`;
      return create(PossibleTwinSchema, {
        own,
        other: { source: sourceOf(theirs) },
        ownSubpath: mount.subpath,
        otherSubpath: theirs.subpath,
        holds,
        message: `${problem}. If several writers are safe, run '${override}'`,
      });
    });
  });
}
