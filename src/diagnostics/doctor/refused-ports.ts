/** Runs the doctor's check of published ports for some services only, which is quick enough for every deploy. */
import { parseIfMatching } from "../../base/untrusted-schema.ts";
import type { EngineContext } from "../../engine/context.ts";
import { queryNode, queryNodes } from "../../engine/swarm/node-query.ts";
import { isDesiredRunning } from "../../swarm/manager/common/tasks.ts";
import { withComposeRemedy } from "../health/compose-remedies.ts";
import { subjectOf } from "../health/findings.ts";
import { listenersOf } from "./listeners.ts";
import type { Finding } from "../health/types.ts";
import { nodeFacts } from "./facts.ts";
import { listenerFindings } from "./service-checks.ts";

const NODE_TIMEOUT_MS = 5_000;

/** A node that does not respond contributes nothing. */
export async function refusedPorts(ctx: EngineContext, serviceIds: readonly string[]): Promise<Finding[]> {
  const own = ctx.swarm()?.node;
  if (!own) return [];
  const control = own.control();
  const services = control.services().filter(({ id, endpoint }) => serviceIds.includes(id) && endpoint?.ports.length);
  const publishers = new Set(services.map(({ id }) => id));
  const tasks = Map.groupBy(
    control.tasks().filter((task) => publishers.has(task.serviceId) && isDesiredRunning(task)),
    ({ nodeId }) => nodeId,
  );
  const query = {
    control,
    clock: ctx.clock,
    path: "/skein/v1/doctor/listeners",
    timeoutMs: NODE_TIMEOUT_MS,
    parse: (response: unknown) => parseIfMatching(nodeFacts.shape.listeners, response),
  };
  const outcomes = await queryNodes(
    control.nodes().filter(({ id }) => tasks.has(id)),
    async (node) => (node.id === own.local().nodeId ? listenersOf(ctx) : await queryNode(node, query)),
  );
  const failing = outcomes.flatMap(({ node, ...outcome }) =>
    ("value" in outcome ? (outcome.value?.failing ?? []) : [])
      // A task that is being replaced has closed its port, and a node speaks only for its own tasks.
      .filter(({ container, service }) =>
        tasks.get(node.id)?.some(({ id, serviceId }) => serviceId === service?.id && container.endsWith(`.${id}`)),
      )
      .map((listener) => ({ ...listener, host: subjectOf(node) })),
  );
  return listenerFindings(failing).map((found) => withComposeRemedy(found, services));
}
