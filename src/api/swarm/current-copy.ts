/**
 * The routes with which an operator chooses the current copy of a slot's volumes: by pinning the slot to another node
 * that has them, or by restoring an old copy. A pin is the record that ties a slot to the node with its data.
 */
import { create } from "@bufbuild/protobuf";
import { type Node, VolumeMoveSchema, type VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { conflict, invalid, notFound } from "../../base/errors.ts";
import { shortId, swarmId } from "../../base/id.ts";
import { stays } from "../../swarm/manager/deciding/records/pinned.ts";
import { nextTaskOf } from "../../swarm/manager/deciding/plan/tasks/task.ts";
import { isLost } from "../../swarm/manager/common/tasks.ts";
import { nameOf, nodeNameOf } from "../../swarm/status/names.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { KnownCopies, reportsCopies } from "../../swarm/volumes/copies.ts";
import { moveNodesOf } from "../../swarm/volumes/move-nodes.ts";
import { volumeMoveView } from "../../swarm/volumes/move-status.ts";
import type { RepinView } from "../../swarm/volumes/move-views.ts";
import { deviceOf, nodeStorageOf } from "../../swarm/volumes/storage.ts";
import type { OldCopy } from "../../swarm/volumes/transfers.ts";
import { json } from "../http/reply.ts";
import type { ApiRequest } from "../http/request.ts";
import type { ApiRoute } from "../http/router.ts";
import { controlOf, findNode, findService, type SwarmApi, slotParameter, swarmRoute } from "./lookup.ts";

/**
 * Finds the node that the request names, preferring a live one: a host that has rejoined also has a node that is down.
 */
function targetOf(control: ControlApi, { query }: ApiRequest): Node {
  const name = query.string("node");
  if (name === "") throw invalid("the node's name is empty");
  const [namesake, another] = control.nodes().filter((node) => nodeNameOf(node) === name && !isLost(node));
  const node = namesake && !another ? namesake : findNode(control, name);
  if (isLost(node)) throw conflict(`node ${nodeNameOf(node)} is down`);
  return node;
}

const slotName = ({ serviceName, slot }: VolumePin) => `${serviceName}.${slot}`;
const keyOf = (pin: VolumePin) => `${slotName(pin)} ${pin.source}`;

/**
 * Finds the pins whose data the old copy would replace, all on one node. Unless the user has `chosen` a slot, they are
 * matched by the copy's data ID or, failing that, by its volume name.
 */
function ownersOf(control: ControlApi, copies: readonly OldCopy[], chosen: string): [VolumePin, ...VolumePin[]] {
  const named = control.pins().filter((pin) => {
    const service = control.named("service", pin.serviceName);
    return !pin.provisional && (!service || stays(service)) && copies.some(({ volume }) => volume === pin.source);
  });
  const same = named.filter((pin) => copies.some(({ dataId }) => dataId === pin.dataId));
  const likely = same.length > 0 ? same : named;
  const owners = chosen === "" ? likely : named.filter((pin) => slotName(pin) === chosen);
  const volumes = `volume ${copies.map(({ volume }) => volume).join(", ")}`;
  const [first] = owners;
  if (!first && chosen !== "") throw notFound(`no slot ${chosen} is pinned to ${volumes}`);
  if (!first) throw conflict(`no service is pinned to ${volumes}: run 'skein service pin SERVICE' first`);
  if (owners.some(({ nodeId }) => nodeId !== first.nodeId)) {
    throw conflict(
      `${[...new Set(owners.map(slotName))].join(" and ")} have ${volumes} on different nodes: choose one with --slot`,
    );
  }
  return [first, ...named.filter((pin) => pin !== first && pin.nodeId === first.nodeId)];
}

export function currentCopyRoutes(api: SwarmApi): ApiRoute[] {
  const transfersOf = (control: ControlApi, { id }: Node) => (api.moveNodes ?? moveNodesOf)(control).transfers(id);
  return [
    // Pins a slot to `node`, which already has its data. `force` accepts volumes that are not known to hold that data.
    swarmRoute("POST", "/skein/v1/services/:id/repin", async (request) => {
      const control = controlOf(api);
      const service = findService(control, request.params.id);
      const slot = slotParameter(request);
      const target = targetOf(control, request);
      const before = control.pins();
      const force = request.query.bool("force");
      const own = before.filter((pin) => !pin.provisional && slotName(pin) === `${nameOf(service)}.${slot}`);
      const isThere = (pin: VolumePin) => pin.nodeId === target.id && !pin.displaced;
      // Check that the target has the slot's volumes. Names with a `.Node` template are checked when the task starts.
      const names = nodeStorageOf(nextTaskOf(service, slot))
        .filter(
          ({ isLocalVolume, mount }) => isLocalVolume && deviceOf(mount) === "" && !mount.source.includes(".Node."),
        )
        .map(({ source }) => source)
        .filter((source) => own.length === 0 || own.some((pin) => pin.source === source));
      const mayStartEmpty = force && own.every(isThere);
      if (names.length > 0 && stays(service) && reportsCopies(target) && !mayStartEmpty) {
        const { volumes } = await transfersOf(control, target).survey(names, { measure: false });
        const missing = volumes.filter(({ state }) => state !== "present");
        // If the slot has no pin yet, some of its volumes may be new, so refuse only if all of them are missing.
        if (missing[0] && (own.length > 0 || missing.length === names.length)) {
          throw conflict(`${nodeNameOf(target)} has no volume ${missing[0].name} that can be mounted`);
        }
      }
      await control.repinSlot({ serviceId: service.id, slot, nodeId: target.id, force });
      const checkIds = new Map(before.filter(isThere).map((pin) => [keyOf(pin), pin.checkId]));
      const repinned = control
        .pins()
        .filter((pin) => isThere(pin) && checkIds.get(keyOf(pin)) !== pin.checkId)
        .map((pin) => ({ service: pin.serviceName, slot: Number(pin.slot), source: pin.source }));
      return json({ node: nodeNameOf(target), repinned } satisfies RepinView);
    }),
    // Starts to make an old copy on `node` current again, or refuses with status 409. `task` is SERVICE.SLOT, if
    // several slots have such a volume. Its progress is that of a volume move.
    swarmRoute("POST", "/skein/v1/old-copies/:id/restore", async (request) => {
      const control = controlOf(api);
      const target = targetOf(control, request);
      const name = nodeNameOf(target);
      if (!reportsCopies(target)) throw conflict(`node ${name} runs Docker`);
      const oldCopyId = request.params.id;
      const copies = (await transfersOf(control, target).oldCopies()).filter(({ id }) => id === oldCopyId);
      if (copies.length === 0) throw notFound(`node ${name} has no old copy ${oldCopyId}`);
      const owners = ownersOf(control, copies, request.query.string("task"));
      const [{ serviceName, slot, nodeId: sourceNodeId, hostname: sourceName, releasedFrom }] = owners;
      const volumes = [...new Set(owners.map(({ source }) => source))].sort();
      const known = new KnownCopies(control.nodes(), owners);
      for (const volume of (await transfersOf(control, target).survey(volumes, { measure: false })).volumes) {
        if (volume.obstacles[0]) throw conflict(`volume ${volume.name} cannot be replaced: ${volume.obstacles[0]}`);
        const user = volume.users.find(
          ({ isRunning, taskId }) => isRunning && (taskId === "" || sourceNodeId !== target.id),
        );
        if (user) throw conflict(`container ${shortId(user.container)} on ${name} uses volume ${volume.name}`);
        const isSameData = owners.some(({ dataId }) => dataId === known.on(target.id, volume.name)?.copy.dataId);
        if (volume.state === "present" && (sourceNodeId || releasedFrom) !== target.id && !isSameData) {
          throw conflict(`${name} has another volume ${volume.name}, whose data is not that of ${serviceName}.${slot}`);
        }
      }
      const id = swarmId();
      const fields = { id, oldCopyId, volumes, serviceName, slot, sourceNodeId, sourceName, targetNodeId: target.id };
      await control.restoreOldCopy(
        create(VolumeMoveSchema, { ...fields, discardNested: request.query.bool("discardNested") }),
      );
      const move = control.cluster().volumeMoves.find((candidate) => candidate.id === id);
      if (!move) throw notFound(`move ${id} not found`);
      return json(volumeMoveView(move, control));
    }),
  ];
}
