/** Copies the images that no registry has, so that the loss of a host needs no build. */
import type { Node, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { messageOf } from "../../../base/errors.ts";
import { containerOf } from "../../../swarm/specs/image-pin.ts";
import { nameOf, nodeNameOf } from "../../../swarm/status/names.ts";
import { keepersOf, originOf, unpullableImages } from "./uses.ts";

const COPIES = 2;

/** `fetch` does nothing on a node that has the image. Returns the services whose images have too few copies. */
export async function replicateImages(
  services: readonly Service[],
  nodes: readonly Node[],
  fetch: (nodeId: string, task: Task) => Promise<void>,
): Promise<{ service: string; reason: string }[]> {
  const images = unpullableImages(services).filter(({ task }) => containerOf(task.spec)?.imagePin);
  const failures = new Map<string, string>();
  for (const [reference, users] of Map.groupBy(images, (image) => image.reference)) {
    const [{ task }] = users as [(typeof users)[number]];
    const origin = originOf(task, reference);
    const keepers = [...new Set(users.flatMap((user) => keepersOf(user.task, nodes)))]
      .filter(({ status }) => status?.state === NodeStatus_State.READY)
      .sort((a, b) => +(b.id === origin) - +(a.id === origin));
    if (keepers.length < COPIES) continue;
    let copies = 0;
    let reason = "";
    for (const keeper of keepers) {
      try {
        await fetch(keeper.id, task);
        if (++copies === COPIES) break;
      } catch (error) {
        reason = `${nodeNameOf(keeper)}: ${messageOf(error)}`;
      }
    }
    // The image of a rollback may have been pruned long ago.
    const current = users.filter(({ service, task }) => task.spec === service.spec?.task);
    if (copies < COPIES) for (const { service } of current) failures.set(nameOf(service), reason);
  }
  return [...failures].map(([service, reason]) => ({ service, reason }));
}
