/** The routes of `skein compose run`. A manager creates the one-off, and its node serves the terminal. */
import { create } from "@bufbuild/protobuf";
import { type Node, type Service, ServiceSchema, type Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { conflict, forbidden, invalid, unavailable } from "../../base/errors.ts";
import { swarmId } from "../../base/id.ts";
import { HTTPS_PROXY } from "../../base/net/https-labels.ts";
import { systemClock } from "../../base/time/clock.ts";
import { ONE_OFF_CONTAINER_LABEL } from "../../engine/swarm/container.ts";
import type { Engine } from "../../engine/types.ts";
import { modelTask } from "../../swarm/manager/deciding/records/pinned.ts";
import { allows, boundBy } from "../../swarm/manager/deciding/volumes/pins/pins.ts";
import { lastServed } from "../../swarm/manager/deciding/volumes/placement/predecessor.ts";
import { byDigest } from "../../swarm/manager/deciding/plan/fetching/fetch-rules.ts";
import { isOfVersion } from "../../swarm/manager/deciding/plan/tasks/task.ts";
import { isUpdateWaiting } from "../../swarm/manager/deciding/records/update-status.ts";
import { isDesiredRunning, isJob, isLost } from "../../swarm/manager/common/tasks.ts";
import { holdsAgainst, volumeHolds } from "../../swarm/manager/deciding/volumes/moves/holds.ts";
import { isOneOff } from "../../swarm/specs/one-off.ts";
import { prerequisitesOf } from "../../swarm/specs/start-order.ts";
import { nameOf, nodeNameOf } from "../../swarm/status/names.ts";
import { serviceActivity } from "../../swarm/status/service-activity.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { moveNodesOf } from "../../swarm/volumes/move-nodes.ts";
import { nodeStorageOf } from "../../swarm/volumes/storage.ts";
import {
  candidateCopies,
  describeCandidate,
  searchedVolumes,
  searchVolumes,
} from "../../swarm/volumes/volume-search.ts";
import { empty, json } from "../http/reply.ts";
import { type ApiRoute, remoteExecRoute } from "../http/router.ts";
import { sessionReply } from "../streams.ts";
import { controlOf, findService, nodeOf, type SwarmApi, swarmRoute } from "./lookup.ts";
import { oneOffRequest, oneOffSpec } from "./one-off-spec.ts";

/** Leaves room for the suffix within the 63 characters of a service's name. */
const MAX_PREFIX_LENGTH = 50;

/**
 * Finds the node with the data of the service's first replica: by its pins, else by where it has run, else by asking the
 * nodes for its volumes. Undefined if any node will do.
 */
async function dataNode(api: SwarmApi, control: ControlApi, service: Service, task: Task): Promise<Node | undefined> {
  const name = nameOf(service);
  const volumePins = control.pins();
  const { releasedVolumes } = control.cluster();
  const bound = boundBy(volumePins, name, task);
  if (bound.length > 0) {
    const node = control.nodes().find((candidate) => allows(bound, candidate));
    if (node) return node;
    throw conflict(`no node has all the data of ${name}; see docker service ps ${name}`);
  }
  if (nodeStorageOf(task).length === 0) return undefined;
  const slots = Map.groupBy(
    control.tasks().filter(({ serviceId }) => serviceId === service.id),
    ({ slot }) => slot,
  );
  const [served] = [...slots].sort(([a], [b]) => Number(a - b)).flatMap(([, tasks]) => lastServed(tasks) ?? []);
  const node = control.node(served?.nodeId ?? "");
  if (node || searchedVolumes(task).length === 0) return node;
  const { caller } = (api.moveNodes ?? moveNodesOf)(control);
  const result = await searchVolumes([task], control.nodes(), caller, api.clock ?? systemClock);
  const copies = candidateCopies(task, result, volumePins, releasedVolumes);
  if (copies.length <= 1) return copies[0]?.node;
  throw conflict(
    `${name} has never started, and there is ${copies.map(describeCandidate).join(" and ")}; start it first`,
  );
}

/**
 * The service with the version that its own tasks keep while its update waits for `skein.after`, as after a failed
 * migration. The update's status lags behind the prerequisites, which the client may have just seen complete.
 */
function withServingVersion(service: Service, control: ControlApi): Service {
  const { spec } = service;
  if (!spec || !isUpdateWaiting(service)) return service;
  const tasksOf = ({ id }: Service) => control.tasks().filter(({ serviceId }) => serviceId === id);
  const isReady = (name: string) => {
    const other = control.named("service", name);
    if (!other) return false;
    const { phase } = serviceActivity(other, tasksOf(other), control.nodes(), control.pins(nameOf(other)));
    return phase === "completed" || (phase === "running" && !isJob(other));
  };
  const kept = tasksOf(service).find((task) => isDesiredRunning(task) && !isOfVersion(service, task));
  const task = kept && (byDigest(kept) ?? kept).spec;
  if (!task || prerequisitesOf(spec).every(isReady)) return service;
  return { ...service, spec: { ...spec, task: { ...task, networks: spec.task?.networks ?? [] } } };
}

function requireUsable(node: Node, service: Service, task: Task, control: ControlApi): void {
  const where = `the data of ${nameOf(service)} is on node ${nodeNameOf(node)}`;
  if (isLost(node)) throw unavailable(`${where}, which is down`);
  if (node.spec?.availability !== NodeSpec_Availability.ACTIVE)
    throw unavailable(`${where}, which is drained or paused`);
  // The data may be elsewhere by the time that the hold ends.
  const [hold] = holdsAgainst(volumeHolds(control.cluster()), task);
  if (hold) throw conflict(`${nameOf(service)} is ${hold.reason}; try again afterwards`);
}

export function oneOffRoutes(api: SwarmApi): ApiRoute[] {
  return [
    // Creates a temporary service that runs one command with this service's settings, on the node of its data. The
    // fields of the body are named as in a container's configuration. With `Attach`, the command waits for a client.
    swarmRoute("POST", "/skein/v1/services/:id/run", async (request) => {
      const body = await request.json(oneOffRequest);
      const control = controlOf(api);
      const service = withServingVersion(findService(control, request.params.id), control);
      if (isOneOff(service.spec?.annotations)) throw invalid(`${nameOf(service)} is a one-off itself`);
      const name = body.Name || `${nameOf(service).slice(0, MAX_PREFIX_LENGTH)}-run-${swarmId().slice(-8)}`;
      const spec = oneOffSpec(service, body, name, control.named("network", HTTPS_PROXY)?.id);
      const task = modelTask(create(ServiceSchema, { spec }));
      const node = await dataNode(api, control, service, task);
      if (node) requireUsable(node, service, task, control);
      // The paths in a request are this manager's.
      const path = body.Mounts.find(({ Type }) => Type === "bind")?.Source;
      const { nodeId } = nodeOf(api).local();
      if (path && node && node.id !== nodeId) {
        const hint = "pass the files through standard input or output, as with tar";
        throw conflict(
          `${path} is on this manager, but the data of ${nameOf(service)} is on ${nodeNameOf(node)}; ${hint}`,
        );
      }
      const placement = spec.task?.placement;
      if (placement && (node || path)) placement.constraints = [`node.id==${node?.id ?? nodeId}`];
      return json({ ID: (await control.createService(spec)).id, Name: name }, 201);
    }),
  ];
}

/** Managers may reach these routes, so they accept no other container. */
export function oneOffNodeRoutes({ containers }: Engine): ApiRoute[] {
  const oneOff = (ref: string): string => {
    const { id, labels } = containers.state(ref);
    if (!labels[ONE_OFF_CONTAINER_LABEL]) throw forbidden(`container ${ref} is not a one-off`);
    return id;
  };
  const streams = { stdin: true, stdout: true, stderr: true, logs: false, stream: true, detachKeys: "" };
  return [
    // Attaches to the container of a one-off, like `/containers/:name/attach`. `h` and `w` size its terminal.
    remoteExecRoute("POST", "/skein/v1/one-offs/:container/attach", async (request) => {
      const id = oneOff(request.params.container);
      // A container that has not started refuses the resize, but starts with that size.
      if (request.query.int("h")) await containers.resize(id, ...request.query.terminalSize()).catch(() => {});
      return sessionReply(request, containers.attach(id, streams));
    }),
    // Resizes the terminal of a one-off.
    remoteExecRoute("POST", "/skein/v1/one-offs/:container/resize", async ({ params, query }) => {
      await containers.resize(oneOff(params.container), ...query.terminalSize());
      return empty(200);
    }),
    // Sends a signal to the command of a one-off.
    remoteExecRoute("POST", "/skein/v1/one-offs/:container/kill", async ({ params, query }) => {
      await containers.kill(oneOff(params.container), query.string("signal"));
      return empty();
    }),
  ];
}
