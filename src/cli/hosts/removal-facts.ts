/** Reads what would happen to the tasks and the data of a host that is to be removed. */
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { anything, bool, dict, list, str, struct } from "../../base/go-json.ts";
import { networkFileSystems } from "../../base/storage/network-file-systems.ts";
import { TASK_LABEL } from "../../engine/swarm/task-label.ts";
import type { StatusView } from "../../diagnostics/inspect/types.ts";
import type { VolumeMovePlan } from "../../swarm/volumes/move-views.ts";
import { volumesOn } from "../drain-volumes.ts";
import { previewDrain } from "../moves.ts";
import { fetchMovePlan } from "../volume-moves.ts";
import { constraintNaming, listSwarmServices } from "./services.ts";
import type { ListedNode } from "./swarm.ts";

const volumesShape = struct({
  Volumes: list(struct({ Name: str, Driver: str, Labels: dict(str), Options: dict(str), Status: dict(anything) })),
});
const containersShape = list(struct({ Labels: dict(str), Mounts: list(struct({ Name: str, RW: bool })) }));

/** The volumes on a host's own disk. An anonymous one counts only if a standalone container has it. */
async function localVolumes(host: EngineAddress): Promise<string[]> {
  const { Volumes } = volumesShape(await call(host, { path: "/volumes" }), "");
  const standalone = containersShape(await call(host, { path: "/containers/json?all=1", isLongListing: true }), "")
    .filter(({ Labels }) => !(TASK_LABEL in Labels))
    .flatMap(({ Mounts }) => Mounts.map(({ Name }) => Name));
  return Volumes.filter(({ Driver, Options }) => Driver === "local" && !networkFileSystems.test(Options.type ?? ""))
    .filter(({ Status }) => Status.movedTo === undefined)
    .filter(({ Name, Labels }) => !("com.docker.volume.anonymous" in Labels) || standalone.includes(Name))
    .map(({ Name }) => Name);
}

/** The node must be up. */
export async function readDrainFacts(manager: EngineAddress, node: ListedNode) {
  const { slots, left } = await volumesOn(manager, node.id);
  const plans: VolumeMovePlan[] = [];
  for (const slot of slots) plans.push(await fetchMovePlan(manager, slot, undefined, {}));
  const moved = plans.flatMap(({ volumes }) => volumes.map(({ name }) => name));
  const volumes = await localVolumes({ kind: "node", via: manager, node: node.id });
  return {
    preview: await previewDrain(manager, node.id, node.name, plans, undefined),
    leftovers: { unpinned: left, volumes: volumes.filter((name) => !moved.includes(name)) },
    tied: (await listSwarmServices(manager)).flatMap((service) =>
      constraintNaming(service, node) ? service.name : [],
    ),
  };
}

export async function wasDemoted(manager: EngineAddress, { id }: ListedNode): Promise<boolean> {
  const { swarm } = (await call(manager, { path: "/skein/v1/status" })) as StatusView;
  return swarm.nodes?.some((node) => node.id === id && node.wasManager) ?? false;
}
