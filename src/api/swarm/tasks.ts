/** /tasks. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { Filters } from "../../engine/types.ts";
import { isDirty } from "../../swarm/manager/orchestrator/task.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { controlOf, findNode, findService, findTask, type SwarmApi, swarmRoute, taskName } from "./lookup.ts";
import { taskToJson } from "./convert/task.ts";
import { accept, byEnum, byLabels, byPrefix, values } from "./filters.ts";
import { logsReply } from "./logs.ts";

const knownFilters = ["name", "id", "label", "service", "node", "desired-state", "_up-to-date", "runtime"];

/** Runs what its service asks for now, under whatever version of the spec it was made. */
function isUpToDate(control: ControlApi, task: Task): boolean {
  const service = control.service(task.serviceId);
  return service !== undefined && !isDirty(service, task, control.node(task.nodeId));
}

/** Tasks that pass Docker's filters; names of services and nodes in them are resolved. */
function listTasks(control: ControlApi, filters: Filters): Task[] {
  accept(filters, knownFilters);
  const services = new Set(values(filters, "service").map((ref) => findService(control, ref).id));
  const nodes = new Set(values(filters, "node").map((ref) => findNode(control, ref).id));
  const upToDate = values(filters, "_up-to-date").length > 0;
  // What stands for a container of a user on an overlay network is listed only when it is asked for.
  const runtimes = values(filters, "runtime").length > 0 ? values(filters, "runtime") : ["container"];
  return control.tasks().filter(
    (task) =>
      runtimes.includes(task.spec?.runtime.case === "attachment" ? "attachment" : "container") &&
      (services.size === 0 || services.has(task.serviceId)) &&
      (nodes.size === 0 || nodes.has(task.nodeId)) &&
      byPrefix(filters, "name", taskName(task)) &&
      byPrefix(filters, "id", task.id) &&
      // A service's labels are those of its tasks too: `docker stack ps` asks by them.
      byLabels(filters, "label", { ...task.serviceAnnotations?.labels, ...task.annotations?.labels }) &&
      byEnum(filters, "desired-state", TaskState, task.desiredState) &&
      (!upToDate || isUpToDate(control, task)),
  );
}

export function taskRoutes(api: SwarmApi): ApiRoute[] {
  return [
    swarmRoute("GET", "/tasks", ({ query }) => json(listTasks(controlOf(api), query.filters()).map(taskToJson))),
    swarmRoute("GET", "/tasks/:id", ({ params }) => json(taskToJson(findTask(controlOf(api), params.id)))),
    swarmRoute("GET", "/tasks/:id/logs", (request) => {
      const control = controlOf(api);
      const task = findTask(control, request.params.id);
      return logsReply(control, request, task.spec, { serviceIds: [], nodeIds: [], taskIds: [task.id] });
    }),
  ];
}
