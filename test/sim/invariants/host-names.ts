/** A pinned replica of a Compose project keeps its host name. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { SimContainer } from "../fakes/machine.ts";
import { type Invariant, taskName } from "./observer.ts";

export const hostnameOf = ({ id, request }: SimContainer): string => request.config.Hostname || id.slice(0, 12);

export const pinnedSlotsKeepTheirHostNames: Invariant = (swarm, fail) => {
  const isPinnedByDeploy = (service: Service) =>
    service.spec?.annotations?.labels["skein.compose.node"] && swarm.intentOf(service).definition.stay;
  const slotOf = (task: Task) => `${task.serviceAnnotations?.name}.${task.slot}`;
  /** The name of the slot's last task that the managers saw running, for as long as the slot has had a pin since. */
  const known = new Map<string, string>();
  const expected = new Map<string, string | undefined>();
  swarm.cluster.restored.on(() => {
    known.clear();
    expected.clear();
  });
  const pinnedSlots = () =>
    new Set(
      swarm.pins.flatMap(({ serviceName, slot, provisional }) => {
        const service = swarm.view.byName("service", serviceName);
        const applies = !service || isPinnedByDeploy(service);
        return applies && !provisional ? `${serviceName}.${slot}` : [];
      }),
    );
  swarm.cluster.commits.on((changes) => {
    if (known.size === 0 || changes.every(({ kind }) => kind !== "cluster" && kind !== "pin" && kind !== "service"))
      return;
    const pinned = pinnedSlots();
    for (const slot of known.keys()) if (!pinned.has(slot)) known.delete(slot);
  });
  swarm.onAssignment((task) => expected.set(task.id, known.get(slotOf(task))));
  swarm.onTask((task, old) => {
    const container = swarm.containers.get(task.id);
    if (!container || swarm.timesOf(task).running !== swarm.now || old?.status?.state === task.status?.state) return;
    // As under Compose, a container on the host's network has its node's name.
    if (swarm.intentOf(task).definition.network === "host") return;
    // A program with the Docker socket may find its own container by its host name.
    if (swarm.intentOf(task).definition.mount === "socket") return;
    const name = hostnameOf(container);
    const earlier = expected.get(task.id);
    if (earlier && earlier !== name) fail(`${taskName(task)} has the host name ${name} instead of ${earlier}`);
    const isLatest = swarm.neighboursOf(task).after.length === 0;
    if (isLatest && swarm.view.get("service", task.serviceId) && pinnedSlots().has(slotOf(task)))
      known.set(slotOf(task), name);
  });
};
