/**
 * Schedules the task of a backup or restore job (`skein.volume.access`) on the node that has its pinned volumes. This
 * module is pure.
 */
import { create } from "@bufbuild/protobuf";
import { type Task, TaskSchema, type VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { nodeNameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import { accessOf } from "../../../../volumes/access.ts";
import { isInvalid, isLost } from "../../../common/tasks.ts";
import { inForce, isHeldPin, pinsOfName } from "../../records/volume.ts";
import { claimedVolumes, isAccessSite, pinsFollowedByJob } from "../moves/access-site.ts";
import { pinsForJob } from "../moves/first-restore.ts";
import { holdsAgainst, reasonOfMove, volumeHolds } from "../moves/holds.ts";
import { admitsJob, allMoves, blockingJobName, blocksAccess, jobWaitText } from "../../records/move.ts";
import { FilterPipeline } from "../../scheduler/filters.ts";
import type { NodeInfo } from "../../scheduler/nodes.ts";
import { type Placed, placeTasks } from "../../scheduler/place.ts";
import { mayRunOn } from "../pins/pins.ts";

export const heldText = (volumes: string) =>
  `waiting for a restore job to fill ${volumes}, or for a release without --hold`;

export function placeAccessJob(task: Task, all: NodeInfo[], now: number, view: Reader): Placed {
  const refuse = (explanation: string): Placed => ({ placements: [], unplaced: [task], explanation });
  const pins = pinsForJob(task, view);
  const own = allMoves(view).find(({ jobTaskId }) => jobTaskId === task.id);
  if (own && !admitsJob(own)) {
    const job = blockingJobName(own, view);
    return refuse(job ? jobWaitText(own, job) : `preparing volume ${own.volumes.join(", ")} on ${own.targetName}`);
  }
  if (own)
    return placeTasks(
      [task],
      all,
      now,
      all.filter(({ node }) => node.id === own.targetNodeId),
    );

  const followed = pinsFollowedByJob(task, pins, view);
  const claimed = claimedVolumes(task, pins);
  if (claimed.length === 0) {
    const alternative = accessOf(task.serviceAnnotations) === "replace" ? ", or mount it and have 0 replicas" : "";
    return refuse(`none of the job's volumes is pinned: a pinned service must have started with it${alternative}`);
  }
  const isLive = accessOf(task.serviceAnnotations) === "live";
  const earlier = isLive ? undefined : allMoves(view).find((move) => blocksAccess(move, claimed));
  if (earlier) return refuse(reasonOfMove(earlier));

  const nodeIds = new Set([...followed.values()].flat().map(({ nodeId }) => nodeId));
  const held = [...followed.values()].flat().filter(isHeldPin);
  const isFree = accessOf(task.serviceAnnotations) === "replace" && nodeIds.size === 1 && held.length > 0;
  const sites = all.filter(({ node }) => isAccessSite(task, pins, node.id, view));
  const chosen = sites.filter(({ node }) => mayRunOn(task, node));
  if (!isFree && chosen.length > 1) {
    const names = chosen.map(({ node }) => nodeNameOf(node)).join(" and ");
    return refuse(`${names} each have a volume ${claimed[0]}: choose one with a constraint`);
  }
  const holds = holdsAgainst(volumeHolds(view.all("cluster")[0]), task);
  const hold = holds.find(({ nodeId }) => chosen.some(({ node }) => node.id === nodeId && !isLost(node)));
  if (hold) return refuse(hold.reason);
  const suitable = isFree ? sites.filter((info) => suitsOwners(info, held, all, view)) : sites;
  if (isFree && suitable.length === 0) return refuse(`no node can run the services that use volume ${claimed[0]}`);
  const placed = placeTasks([task], all, now, suitable);
  if (placed.placements.length > 0 || isFree) return placed;
  if (sites.length === 0 && held.length > 0) return refuse(heldText(`volume ${held[0]?.source}`));
  const places = [...followed].map(
    ([volume, found]) => `volume ${volume} on ${[...new Set(found.map((pin) => pin.hostname))].join(" or ")}`,
  );
  const isUp = sites.some(({ node }) => !isLost(node));
  return refuse(`waiting for ${places.join(" and ")}${isUp ? `: ${placed.explanation}` : ""}`);
}

/** Whether the slots that wait for a restore could run on the node afterwards. */
function suitsOwners(info: NodeInfo, held: readonly VolumePin[], all: NodeInfo[], view: Reader) {
  const isElsewhere = ({ nodeId }: VolumePin) => nodeId !== info.node.id && !isInvalid(view.get("node", nodeId));
  return held.every(({ serviceName, slot }) => {
    const service = view.byName("service", serviceName);
    if (!service?.spec) return true;
    if (inForce(pinsOfName(serviceName, view), view).some((pin) => pin.slot === slot && isElsewhere(pin))) return false;
    const { task: spec, annotations: serviceAnnotations } = service.spec;
    const task = { ...create(TaskSchema), serviceId: service.id, spec, serviceAnnotations, endpoint: service.endpoint };
    return new FilterPipeline(task, all).check(info);
  });
}
