/** Routes that answer from a manager's copy of the store wait until that copy is current. */
import { systemClock } from "../../base/time/clock.ts";
import { unavailable } from "../../base/errors.ts";
import { controlIfAny } from "../../engine/swarm/control.ts";
import type { SwarmNode } from "../../swarm/types.ts";
import type { ApiRoute } from "../http/router.ts";

/** As long as Docker waits for its leader. */
const PATIENCE_MS = 20_000;
const SHORT_PATIENCE_MS = 1_000;

/** At once where this node is no manager: the route itself tells that. */
export async function caughtUp(node: SwarmNode | undefined, patienceMs = PATIENCE_MS): Promise<void> {
  const control = controlIfAny(node);
  if (!control) return;
  const late = new AbortController();
  const cancel = systemClock.after(patienceMs, () =>
    late.abort(unavailable("this manager is behind the others and did not catch up in time: ask another one")),
  );
  await control.catchUp(late.signal).finally(cancel);
}

/** For routes that are about this host as well: they work without a quorum, too. */
export const currentIfPossible = (node: () => SwarmNode | undefined, routes: readonly ApiRoute[]): ApiRoute[] =>
  routes.map((route) => ({
    ...route,
    handle: async (request) => {
      await caughtUp(node(), SHORT_PATIENCE_MS).catch(() => {});
      return route.handle(request);
    },
  }));
