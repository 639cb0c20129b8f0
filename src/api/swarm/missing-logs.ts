/** Reports the nodes whose lines are missing from a log stream. */
import type { LogSubscriptionOptions } from "#proto/docker/swarmkit/logbroker_pb.js";
import type { Clock } from "../../base/time/clock.ts";
import { mayRetain, type Selector, selectsLogs } from "../../swarm/manager/serving/logs/log-broker.ts";
import { isLost } from "../../swarm/manager/common/tasks.ts";
import { nodeNameOf } from "../../swarm/status/names.ts";
import type { ControlApi } from "../../swarm/types.ts";

const POLL_INTERVAL_MS = 1_000;

/** It replaces any earlier one about the same node. */
export interface NodeNotice {
  readonly nodeId: string;
  readonly text: string;
}

/** Names the nodes that are down and have none of the selected tasks. They may never have had one, so this is no error. */
export function unaskedNodes(
  swarm: Pick<ControlApi, "nodes" | "tasks">,
  selector: Selector,
  options: LogSubscriptionOptions,
): NodeNotice[] {
  const selected = new Set(swarm.tasks().flatMap((task) => (selectsLogs(selector, task) ? task.nodeId : [])));
  return swarm
    .nodes()
    .filter((node) => isLost(node) && !selected.has(node.id) && mayRetain(node, selector, options))
    .map((node) => ({
      nodeId: node.id,
      text: `node ${nodeNameOf(node)} is down; if earlier tasks ran there, their lines are missing`,
    }));
}

/**
 * Passes the batches of a followed stream on, with a warning when a node goes down or returns. Such a stream has no end
 * at which the nodes with missing lines could be reported.
 */
export async function* withMissingNodes<Batch>(
  batches: AsyncIterable<Batch>,
  swarm: Pick<ControlApi, "nodes" | "tasks">,
  selector: Selector,
  clock: Clock,
  unasked: readonly NodeNotice[] = [],
): AsyncIterable<Batch | NodeNotice> {
  const missing = new Set(unasked.map(({ nodeId }) => nodeId));
  function* changes(): Generator<NodeNotice> {
    const changed = swarm.nodes().filter((node) => isLost(node) !== missing.has(node.id));
    if (changed.length === 0) return;
    const tasks = swarm.tasks().filter((task) => selectsLogs(selector, task));
    const selected = new Set([...selector.nodeIds, ...tasks.map(({ nodeId }) => nodeId)]);
    for (const node of changed) {
      if (missing.delete(node.id)) {
        yield { nodeId: node.id, text: `node ${nodeNameOf(node)} is back, and its lines are included again` };
      } else if (selected.has(node.id)) {
        missing.add(node.id);
        yield { nodeId: node.id, text: `node ${nodeNameOf(node)} is down, so its lines are missing` };
      }
    }
  }

  const iterator = batches[Symbol.asyncIterator]();
  let isPollDue = true;
  let wake = () => {};
  const stopPolling = clock.every(POLL_INTERVAL_MS, () => {
    isPollDue = true;
    wake();
  });
  try {
    for (;;) {
      // Avoid Promise.race, which would leak memory on a quiet log: each poll would add a handler to the pending
      // promise.
      let isSettled = false;
      const next = iterator.next();
      const settle = () => {
        isSettled = true;
        wake();
      };
      next.then(settle, settle);
      while (isPollDue || !isSettled) {
        if (isPollDue) {
          isPollDue = false;
          yield* changes();
        } else {
          await new Promise<void>((resolve) => {
            wake = resolve;
          });
        }
      }
      const { done, value } = await next;
      if (done) return;
      yield value;
    }
  } finally {
    stopPolling();
    iterator.return?.().catch(() => {});
  }
}
