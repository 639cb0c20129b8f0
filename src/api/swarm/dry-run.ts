/** /skein/v1: dry runs of service and node updates, and tunnels to a single node's API. */
import type { PlanView } from "../../diagnostics/inspect/types.ts";
import { isDesiredRunning } from "../../swarm/manager/common/tasks.ts";
import { nameOf } from "../../swarm/status/names.ts";
import type { ControlApi, Preview } from "../../swarm/types.ts";
import { leftDataWarnings } from "../../swarm/volumes/left-data.ts";
import { anonymousPaths } from "../../swarm/volumes/storage.ts";
import { joinedReply } from "../forward.ts";
import { json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { clientTunnel } from "./client-tunnels.ts";
import { nodeSpec, nodeSpecToProto } from "./convert/node.ts";
import { controlOf, findNode, findService, nodeName, type SwarmApi, swarmRoute, versionParameter } from "./lookup.ts";
import { readSpec } from "./services.ts";
import { specChangeWarnings, storedServiceWarnings } from "./write-warnings.ts";

/** Maximum number of steps listed. Beyond that, a large change is only reported as counts. */
const MAX_STEPS = 500;

const anonymousWarning = (path: string) => `the data at ${path} is in an anonymous volume, which no new task gets`;

export function planViewOf(api: SwarmApi, preview: Preview): PlanView {
  const control = controlOf(api);
  const nameOf = (id: string) => {
    const node = id === "" ? undefined : control.node(id);
    return node ? nodeName(node) : id;
  };
  const counts: Record<string, number> = {};
  const down: Record<string, number> = {};
  for (const { what, staysDown } of preview.steps) {
    counts[what] = (counts[what] ?? 0) + 1;
    if (staysDown) down[what] = (down[what] ?? 0) + 1;
  }
  const leaveVolumes = preview.steps.filter(({ warning }) => warning).length;
  return {
    ...preview,
    counts,
    ...(Object.keys(down).length > 0 && { down }),
    ...(leaveVolumes > 0 && { leaveVolumes }),
    nowhere: preview.steps.filter(({ why }) => why !== "").length,
    // Unschedulable tasks come first, because they matter most to the user.
    steps: preview.steps
      .toSorted((a, b) => Number(b.why !== "") - Number(a.why !== "") || Number(!a.warning) - Number(!b.warning))
      .slice(0, MAX_STEPS)
      .map(({ from, serviceId, to, ...step }) => ({
        ...step,
        service: control.service(serviceId)?.spec?.annotations?.name ?? serviceId,
        from: nameOf(from),
        to: nameOf(to),
      })),
  };
}

/** Adds a warning to each move of a task that has anonymous volumes. */
function withAnonymousData(preview: Preview, control: ControlApi): Preview {
  const running = control.tasks().filter(isDesiredRunning);
  const tasks = new Map(running.map((task) => [`${task.serviceId} ${task.slot} ${task.nodeId}`, task]));
  const steps = preview.steps.map((step) => {
    const task = step.to !== "" && tasks.get(`${step.serviceId} ${step.slot} ${step.from}`);
    const warnings = task ? anonymousPaths(task).map(anonymousWarning) : [];
    return warnings.length > 0 ? { ...step, warning: [step.warning ?? [], warnings].flat().join("; ") } : step;
  });
  return { ...preview, steps };
}

export function planRoutes(api: SwarmApi): ApiRoute[] {
  return [
    // What an update with this service spec would do.
    swarmRoute("POST", "/skein/v1/services/:id/plan", async (request) => {
      const control = controlOf(api);
      const version = versionParameter(request, "service");
      const { spec, imageWarnings } = await readSpec(api, control, request, request.params.id);
      const service = findService(control, request.params.id);
      const rollback = request.query.string("rollback") === "previous";
      const view = planViewOf(api, control.previewService(service.id, version, spec, rollback));
      const next = { ...service, spec: rollback ? service.previousSpec : spec };
      const running = control.tasks().filter((task) => task.serviceId === service.id && isDesiredRunning(task));
      const emptied = new Set(view.counts["is replaced"] ? running.flatMap(anonymousPaths) : []);
      const leftData = [
        ...leftDataWarnings(service, next, control.pins(nameOf(next))),
        ...[...emptied].map(anonymousWarning),
      ];
      const draft = control.draft();
      const updated = await draft.updateService(service.id, version, spec, rollback);
      const warnings = [
        ...imageWarnings,
        ...specChangeWarnings(control, service, spec, rollback),
        ...storedServiceWarnings(draft, { service, pins: control.pins(nameOf(service)) }, updated),
      ];
      const notes = { ...(leftData.length > 0 && { leftData }), ...(warnings.length > 0 && { warnings }) };
      return json({ ...view, ...notes } satisfies PlanView);
    }),

    // What an update with this node spec would do.
    swarmRoute("POST", "/skein/v1/nodes/:id/plan", async (request) => {
      const spec = nodeSpecToProto(await request.json(nodeSpec));
      const version = versionParameter(request, "node");
      const control = controlOf(api);
      const node = findNode(control, request.params.id);
      if (node.spec) spec.membership = node.spec.membership;
      const preview = withAnonymousData(control.previewNode(node.id, version, spec), control);
      return json(planViewOf(api, preview) satisfies PlanView);
    }),

    // Upgrades to a connection with the node's Engine API, which serves the routes marked `x-remote`.
    swarmRoute("POST", "/skein/v1/nodes/:id/connect", async (request) => {
      const control = controlOf(api);
      const node = findNode(control, request.params.id);
      return joinedReply(request, () => clientTunnel(control, node.id, request.signal));
    }),
  ];
}
