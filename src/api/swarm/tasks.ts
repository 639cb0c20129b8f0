/** The routes that list and inspect swarm tasks (/tasks) and stream their logs. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { Filters } from "../../engine/types.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { taskToJson } from "./convert/task.ts";
import { asListed } from "./failed-over.ts";
import { acceptFilters, byEnum, byLabels, byPrefix, values } from "./filters.ts";
import { logsReply } from "./logs.ts";
import { controlOf, findNode, findService, findTask, type SwarmApi, swarmRoute } from "./lookup.ts";
import { upToDateTasks } from "./up-to-date.ts";
import { taskContainerName } from "../../swarm/specs/templates.ts";

const knownFilters = ["name", "id", "label", "service", "node", "desired-state", "_up-to-date", "runtime"];

/** Lists the tasks that match Docker's filters. Service and node names in filters are resolved to IDs. */
export function listTasks(control: ControlApi, filters: Filters): Task[] {
  acceptFilters(filters, knownFilters);
  const services = new Set(values(filters, "service").map((ref) => findService(control, ref).id));
  const nodes = new Set(values(filters, "node").map((ref) => findNode(control, ref).id));
  // Network attachment tasks (standalone containers on overlay networks) are only listed on request.
  const runtimes = values(filters, "runtime").length > 0 ? values(filters, "runtime") : ["container"];
  const tasks = asListed(control.tasks(), control);
  const ofServices = services.size === 0 ? tasks : tasks.filter(({ serviceId }) => services.has(serviceId));
  const candidates = values(filters, "_up-to-date").length > 0 ? upToDateTasks(ofServices, control) : ofServices;
  return candidates.filter(
    (task) =>
      runtimes.includes(task.spec?.runtime.case === "attachment" ? "attachment" : "container") &&
      (nodes.size === 0 || nodes.has(task.nodeId)) &&
      byPrefix(filters, "name", taskContainerName(task)) &&
      byPrefix(filters, "id", task.id) &&
      // Tasks also match their service's labels, which `docker stack ps` filters by.
      byLabels(filters, "label", { ...task.serviceAnnotations?.labels, ...task.annotations?.labels }) &&
      byEnum(filters, "desired-state", TaskState, task.desiredState),
  );
}

function inspectTask(control: ControlApi, ref: string): Task {
  const task = findTask(control, ref);
  return asListed([task], control)[0] ?? task;
}

export function taskRoutes(api: SwarmApi): ApiRoute[] {
  return [
    swarmRoute("GET", "/tasks", ({ query }) => json(listTasks(controlOf(api), query.filters()).map(taskToJson))),
    swarmRoute("GET", "/tasks/:id", ({ params }) => json(taskToJson(inspectTask(controlOf(api), params.id)))),
    swarmRoute("GET", "/tasks/:id/logs", (request) => {
      const control = controlOf(api);
      const task = findTask(control, request.params.id);
      return logsReply(control, request, task.spec, { serviceIds: [], nodeIds: [], taskIds: [task.id] });
    }),
  ];
}
