/** `/skein/v1/stats`: what each service has used, and its requests, over the last seven days. */
import { invalid } from "../base/errors.ts";
import { systemClock } from "../base/time/clock.ts";
import type { Diagnostics } from "../diagnostics/diagnostics.ts";
import { swarmStats } from "../diagnostics/stats/swarm-stats.ts";
import type { StatsReport } from "../diagnostics/stats/types.ts";
import { MAX_EVENTS_RETURNED } from "../engine/store/events.ts";
import { parseTimestamp } from "../engine/time.ts";
import type { Engine } from "../engine/types.ts";
import { statsCalls } from "../swarm/calls/stats-calls.ts";
import { json } from "./http/reply.ts";
import type { ApiRoute } from "./http/router.ts";
import { controlOf, swarmRoute } from "./swarm/lookup.ts";
import { nodeRoute } from "./swarm/node-route.ts";

const DEFAULT_POINTS = 24;
const MAX_POINTS = 200;

export function statsRoutes(engine: Engine, { stats }: Diagnostics): ApiRoute[] {
  const removals = async () => {
    const events = await engine.history.read({ about: "remove node", before: 0, limit: MAX_EVENTS_RETURNED });
    return events.filter(({ type, action }) => type === "node" && action === "remove");
  };
  return [
    // The usage and the requests of each service, or of those of the stack or service `name`, from `since` to `until`
    // in about `points` periods. Without `since`, the last five minutes.
    swarmRoute("GET", "/skein/v1/stats", async ({ query, signal }) => {
      const time = (text: string) => (text === "" ? undefined : parseTimestamp(text, systemClock.now()));
      const points = query.int("points") ?? DEFAULT_POINTS;
      if (points < 1 || points > MAX_POINTS) throw invalid(`points must be between 1 and ${MAX_POINTS}`);
      const range = { since: time(query.string("since")), until: time(query.string("until")) };
      const manager = { control: controlOf({ node: () => engine.swarm }), clock: systemClock, signal };
      const report: StatsReport = await swarmStats(manager, { ...range, name: query.string("name"), points }, removals);
      return json(report);
    }),

    // Returns this node's rows.
    nodeRoute(statsCalls.read, (request) => stats.read(request)),

    // Returns the recent requests and errors of each domain at this node's HTTPS proxy.
    nodeRoute(statsCalls.traffic, () => stats.traffic()),
  ];
}
