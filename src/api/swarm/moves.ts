/** /skein/v1: the progress of a drain, and rebalancing. */
import {
  drainView,
  rebalanceProgress,
  rebalanceView,
  type MoveProgress,
  type MoveView,
} from "../../swarm/status/move-status.ts";
import { json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { controlOf, findNode, type SwarmApi, swarmRoute } from "./lookup.ts";
import type { ControlApi } from "../../swarm/types.ts";

/**
 * Computes a progress view, and confirms with the leader before it reports a task as moved. During a leader election
 * nodes cannot report, and a slow store delays their reports, so a task that has crashed would still appear to be running.
 */
async function confirmed<T extends MoveProgress>(api: SwarmApi, signal: AbortSignal, view: (control: ControlApi) => T) {
  const control = controlOf(api);
  const before = view(control);
  const moved = new Set(before.moves.filter(({ state }) => state === "moved").map(({ task }) => task));
  if (moved.size === 0) return before;
  await control.catchUpWithLeader(signal);
  const after = view(control);
  const isUnconfirmed = ({ state, task }: MoveView) => state === "moved" && !moved.has(task);
  if (!after.moves.some(isUnconfirmed)) return after;
  const moves = after.moves.map((move) => (isUnconfirmed(move) ? { ...move, state: "starting", detail: "" } : move));
  return { ...after, moves, finished: false, outcome: "waiting" };
}

export function moveRoutes(api: SwarmApi): ApiRoute[] {
  return [
    // The progress of a node's drain.
    swarmRoute("GET", "/skein/v1/nodes/:id/drain", async ({ params, signal }) =>
      json(await confirmed(api, signal, (control) => drainView(control, findNode(control, params.id), Date.now()))),
    ),
    // The moves that a rebalance would make.
    swarmRoute("GET", "/skein/v1/rebalance/plan", () => json(rebalanceView(controlOf(api)))),
    // The progress of the latest rebalance.
    swarmRoute("GET", "/skein/v1/rebalance", async ({ signal }) =>
      json(await confirmed(api, signal, (control) => rebalanceProgress(control, Date.now()))),
    ),
    // Starts a rebalance, and returns its plan.
    swarmRoute("POST", "/skein/v1/rebalance", async () => {
      const control = controlOf(api);
      const plan = rebalanceView(control);
      if (plan.moves.length > 0) await control.rebalance();
      return json(plan);
    }),
  ];
}
