/** Builds the commands that are suggested to the operator when a volume move is refused. This module is pure. */
import { posix } from "node:path";
import type { Node, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { composeAdvice, isComposeService } from "../../../../specs/compose-services.ts";
import { nameOf } from "../../../../status/names.ts";
import { nodeStorageOf } from "../../../../volumes/storage.ts";
import { meets, parseConstraints } from "../../records/constraints.ts";
import { shellWord } from "../../../../../base/quoting.ts";
import type { Member } from "./members.ts";
import { referenceTo } from "../copies/advice.ts";
import type { Reader } from "../../../../store/memory.ts";
import { pinsOn } from "../../records/volume.ts";

export const pinCommandLine = (service: Service): string => `skein service pin ${nameOf(service)}`;

/** The commands that make the scheduler accept `node` for the service. Removing a constraint restarts no task. */
export function placementRemedies(service: Service, node: Node, view: Reader): string[] {
  const name = shellWord(referenceTo(node, view));
  const unmet = (service.spec?.task?.placement?.constraints ?? []).filter(
    (constraint) => !meets(node, parseConstraints([constraint])),
  );
  const isActive = node.spec?.availability === NodeSpec_Availability.ACTIVE;
  return [
    ...(isActive ? [] : [`docker node update --availability active ${name}`]),
    ...unmet.map((constraint) => {
      const [, key, value] = /^\s*node\.labels\.(\S+?)\s*==\s*(.+?)\s*$/.exec(constraint) ?? [];
      return key === undefined
        ? `docker service update --constraint-rm ${shellWord(constraint)} --detach ${nameOf(service)}`
        : `docker node update --label-add ${shellWord(`${key}=${value}`)} ${name}`;
    }),
  ];
}

/** What a Compose project's file needs in addition, so that its next deploy does not restore a removed constraint. */
export const placementAdvice = (service: Service, commands: readonly string[]): string =>
  isComposeService(service) && commands.some((command) => command.includes("--constraint-rm"))
    ? ". Also remove the cause from the Compose file, or skein deploy restores the constraint: " +
      "an entry of deploy.placement, platform, or the mount of a host path"
    : "";

/** A name that no pin has, and that the conversion of the task's other bind mounts does not use either. */
function convertedName(service: Service, task: Task, path: string, view: Reader): string {
  const hasNamesake = nodeStorageOf(task).some(
    ({ source }) => source !== path && posix.basename(source) === posix.basename(path),
  );
  const base = `${nameOf(service)}_${(hasNamesake ? path.slice(1) : posix.basename(path)).replace(/[^\w.-]/g, "_")}`;
  let name = base;
  for (let number = 2; pinsOn([{ source: name }], view).length > 0; number++) name = `${base}_${number}`;
  return name;
}

/**
 * Replaces a bind mount with a volume. `docker service scale` returns while the task may still be writing, so the copy
 * waits for its container. The constraint is needed because the new volume has no pin until a task has started with it.
 * With several replicas the commands depend on their nodes, so there are none. The mount of a Compose project's service
 * must change in its file, or the next deploy would return to the outdated directory.
 */
export function convertBind(
  { service, next }: Member,
  path: string,
  node: Node | undefined,
  view: Reader,
): { advice: string; commands: string[] } {
  const mode = service.spec?.mode;
  const target = nodeStorageOf(next).find(({ source }) => source === path)?.mount.target;
  if (mode?.case !== "replicated" || mode.value.replicas > 1n || target === undefined || !node) {
    const advice = `. Copy its files into a volume, then ${composeAdvice("mount that volume instead")}`;
    return { advice: isComposeService(service) ? advice : "", commands: [] };
  }
  const name = nameOf(service);
  const volume = convertedName(service, next, path, view);
  const mount = shellWord(`type=volume,src=${volume},dst=${target}`);
  const constraint = `node.id==${node.id}`;
  const onNode = `  # on ${shellWord(referenceTo(node, view))}`;
  const copy = [
    `docker service scale ${name}=0`,
    `docker ps -q --filter label=com.docker.swarm.service.id=${service.id} | xargs -r docker wait${onNode}`,
    `docker run --rm -v ${shellWord(`${path}:/from:ro`)} -v ${shellWord(`${volume}:/to`)} alpine cp -a /from/. /to/${onNode}`,
  ];
  if (isComposeService(service)) {
    const edit = `replace the mount with "${volume}:${target}" and declare "${volume}: {name: ${volume}}" under the top-level volumes`;
    return { advice: `. Copy its files with the commands below, then ${composeAdvice(edit)}`, commands: copy };
  }
  const update = [
    `docker service update --mount-add ${mount} --constraint-add ${constraint} --replicas 1 ${name}`,
    `docker service update --constraint-rm ${constraint} ${name}`,
  ];
  return { advice: "", commands: [...copy, ...update] };
}
