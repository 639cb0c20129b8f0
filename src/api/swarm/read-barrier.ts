/** Read barrier: routes that read a manager's replica of the store first wait until the replica is current. */

import { unavailable } from "../../base/errors.ts";
import { systemClock } from "../../base/time/clock.ts";
import { controlIfAny } from "../../swarm/optional-control.ts";
import type { SwarmNode } from "../../swarm/types.ts";
import type { ApiRoute } from "../http/router.ts";

/** How long a request waits for the replica. Docker waits equally long for its leader. */
const TIMEOUT_MS = 20_000;
const SHORT_TIMEOUT_MS = 1_000;

/** Returns immediately if this node is not a manager; the route reports that itself. */
export async function caughtUp(
  node: SwarmNode | undefined,
  client: AbortSignal,
  timeoutMs = TIMEOUT_MS,
): Promise<void> {
  const control = controlIfAny(node);
  if (!control) return;
  const late = new AbortController();
  const cancel = systemClock.after(timeoutMs, () =>
    late.abort(unavailable("this manager is behind the others and did not catch up in time; try another manager")),
  );
  await control.catchUp(late.signal, client).finally(cancel);
}

/** Makes routes wait briefly, then run anyway: they also serve local objects, so they must work without a quorum. */
export const currentIfPossible = (node: () => SwarmNode | undefined, routes: readonly ApiRoute[]): ApiRoute[] =>
  routes.map((route) => ({
    ...route,
    handle: async (request) => {
      await caughtUp(node(), request.signal, SHORT_TIMEOUT_MS).catch(() => {});
      return route.handle(request);
    },
  }));
