/** Warns the client that pins a service if its tasks might use the wrong copy of a volume. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { shown } from "../../base/text.ts";
import { systemClock } from "../../base/time/clock.ts";
import { stays } from "../../swarm/manager/deciding/records/pinned.ts";
import { nextTaskOf } from "../../swarm/manager/deciding/plan/tasks/task.ts";
import { nameOf } from "../../swarm/status/names.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { moveNodesOf } from "../../swarm/volumes/move-nodes.ts";
import {
  candidateCopies,
  describeCandidate,
  searchedVolumes,
  searchVolumes,
} from "../../swarm/volumes/volume-search.ts";
import type { SwarmApi } from "./lookup.ts";

/**
 * Warns if a change has just pinned a service, and other copies of its volumes exist. The tasks are pinned where they
 * run, although another copy may hold the data that the user wants.
 */
export async function otherVolumeWarnings(
  api: SwarmApi,
  control: ControlApi,
  before: Service,
  service: Service,
): Promise<string[]> {
  if (stays(before) || !stays(service)) return [];
  const name = nameOf(service);
  const volumePins = control.pins();
  const { releasedVolumes } = control.cluster();
  const slots = new Set(volumePins.flatMap((pin) => (pin.serviceName === name ? pin.slot : [])));
  const tasks = [...slots].map((slot) => nextTaskOf(service, slot)).filter((task) => searchedVolumes(task).length > 0);
  if (tasks.length === 0) return [];
  const { caller } = (api.moveNodes ?? moveNodesOf)(control);
  const result = await searchVolumes(tasks, control.nodes(), caller, api.clock ?? systemClock);
  const copies = tasks.flatMap((task) => candidateCopies(task, result, volumePins, releasedVolumes));
  if (copies.length === 0) return [];
  return [
    `service ${name} stays where it is, but there is also ${shown([...new Set(copies.map(describeCandidate))])}. To use ` +
      `such a copy, scale the service to 0 and run 'skein service repin --force ${name}.SLOT NODE'`,
  ];
}
