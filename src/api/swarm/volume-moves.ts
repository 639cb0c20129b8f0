/** /skein/v1: moving a slot's volumes to another node. The leader runs the move; these routes start and observe it. */
import { create } from "@bufbuild/protobuf";
import { VolumeMoveSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { conflict, invalid, notFound } from "../../base/errors.ts";
import { swarmId } from "../../base/id.ts";
import { parseDuration } from "../../base/time/duration.ts";
import { stays } from "../../swarm/manager/deciding/records/pinned.ts";
import { newTask } from "../../swarm/manager/deciding/plan/tasks/task.ts";
import { pinnedSources } from "../../swarm/manager/deciding/volumes/pins/pins.ts";
import { hasJob, isMove } from "../../swarm/manager/deciding/records/move.ts";
import { placeOfPin } from "../../swarm/manager/deciding/records/volume.ts";
import { moveNodesOf } from "../../swarm/volumes/move-nodes.ts";
import { nodeNameOf } from "../../swarm/status/names.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { refusalText, volumeMoveView } from "../../swarm/volumes/move-status.ts";
import type { DrainVolumes, PinnedSlotView } from "../../swarm/volumes/move-views.ts";
import { json } from "../http/reply.ts";
import type { ApiRequest } from "../http/request.ts";
import type { ApiRoute } from "../http/router.ts";
import { controlOf, findNode, findService, slotParameter, type SwarmApi, swarmRoute } from "./lookup.ts";
import { previewMove } from "./volume-move-plan.ts";

const DEFAULT_MAX_DOWNTIME = "5m";
const YEAR_MS = 365 * 86_400_000;

function subjectOf(control: ControlApi, request: ApiRequest<"id">) {
  const node = request.query.string("node");
  const slot = slotParameter(request);
  return {
    service: findService(control, request.params.id),
    slot,
    target: node ? findNode(control, node) : undefined,
    discardNested: request.query.bool("discardNested"),
  };
}

function optionsOf({ query }: ApiRequest) {
  const limit = query.string("maxDowntime") || DEFAULT_MAX_DOWNTIME;
  const verify = query.string("verify") || "quick";
  const ms = parseDuration(limit) ?? 0;
  if (ms < 1 || ms > YEAR_MS)
    throw invalid(`invalid maximum downtime '${limit}': must be a duration such as 30s or 5m`);
  if (verify !== "quick" && verify !== "full") throw invalid(`invalid verification '${verify}': must be quick or full`);
  return { maxDowntimeMs: BigInt(Math.round(ms)), verifyFull: verify === "full" };
}

function viewOf(control: ControlApi, id: string) {
  const move = control.cluster().volumeMoves.find((candidate) => candidate.id === id && !hasJob(candidate));
  if (!move) throw notFound(`move ${id} not found`);
  return volumeMoveView(move, control);
}

/** Lists the pinned slots of existing services. Pins of mounts that a service no longer has are left out. */
function pinnedSlots(control: ControlApi): PinnedSlotView[] {
  const confirmed = control.pins().filter(({ provisional, nodeId }) => !provisional && nodeId !== "");
  return [...Map.groupBy(confirmed, placeOfPin).values()].flatMap((pins) => {
    const [pin] = pins;
    const service = pin && control.named("service", pin.serviceName);
    if (!pin || !service || !stays(service)) return [];
    const place = { service, slot: pin.slot, nodeId: "", desiredState: TaskState.READY };
    const mounted = pinnedSources(newTask(place, [], { cluster: undefined, wall: 0 }));
    const sources = pins.map(({ source }) => source).filter((source) => mounted.includes(source));
    if (sources.length === 0) return [];
    const node = nodeNameOf(control.node(pin.nodeId)) || pin.hostname;
    return {
      service: pin.serviceName,
      serviceId: service.id,
      slot: Number(pin.slot),
      node,
      nodeId: pin.nodeId,
      sources,
    };
  });
}

function drainVolumes(control: ControlApi, ref: string): DrainVolumes {
  const node = findNode(control, ref);
  const pinned = pinnedSlots(control)
    .filter(({ nodeId }) => nodeId === node.id)
    .map(({ service, serviceId, slot }) => ({ service, serviceId, slot, pinned: true }));
  return { slots: pinned, left: control.unpinnedData(node) };
}

export function volumeMoveRoutes(api: SwarmApi): ApiRoute[] {
  const preview = (control: ControlApi, subject: Parameters<typeof previewMove>[2]) =>
    previewMove(control, (api.moveNodes ?? moveNodesOf)(control), subject);
  return [
    // The slots that are pinned to the nodes of their volumes.
    swarmRoute("GET", "/skein/v1/pins", () => json({ slots: pinnedSlots(controlOf(api)) })),
    // The slots that `skein node drain --move-volumes` moves off a node, and the data that it cannot move.
    swarmRoute("GET", "/skein/v1/nodes/:id/drain/volumes", ({ params }) =>
      json(drainVolumes(controlOf(api), params.id)),
    ),
    // What a move of a slot's volumes would do, and why it would be refused. Without `node`, one is chosen. The options
    // are only validated.
    swarmRoute("GET", "/skein/v1/services/:id/move/plan", async (request) => {
      const control = controlOf(api);
      const subject = subjectOf(control, request);
      optionsOf(request);
      return json(await preview(control, subject));
    }),
    // Starts a move of a slot's volumes, or refuses it with status 409. `discardNested` accepts the loss of nested
    // anonymous volumes.
    swarmRoute("POST", "/skein/v1/services/:id/move", async (request) => {
      const control = controlOf(api);
      const subject = subjectOf(control, request);
      const options = optionsOf(request);
      const { refusals, toId, volumes } = await preview(control, subject);
      if (refusals.length > 0) throw conflict(refusalText(refusals));
      const totalBytes = BigInt(volumes.reduce((sum, { bytes = 0 }) => sum + bytes, 0));
      const id = swarmId();
      const { service, slot, discardNested } = subject;
      const move = {
        id,
        serviceId: service.id,
        slot,
        targetNodeId: toId,
        totalBytes,
        discardNested,
        ...options,
      };
      await control.createVolumeMove(create(VolumeMoveSchema, move));
      return json(viewOf(control, id));
    }),
    // The volume moves that have not ended and the last ten that have, oldest first.
    swarmRoute("GET", "/skein/v1/volume-moves", () => {
      const control = controlOf(api);
      return json({
        moves: control
          .cluster()
          .volumeMoves.filter(isMove)
          .map((move) => volumeMoveView(move, control)),
      });
    }),
    // The progress of a volume move.
    swarmRoute("GET", "/skein/v1/volume-moves/:id", ({ params }) => json(viewOf(controlOf(api), params.id))),
    // Cancels a volume move that is not committed.
    swarmRoute("POST", "/skein/v1/volume-moves/:id/cancel", async ({ params }) => {
      const control = controlOf(api);
      await control.cancelVolumeMove(params.id);
      return json(viewOf(control, params.id));
    }),
  ];
}
