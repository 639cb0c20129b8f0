/** The calls with which a manager reads what a node has recorded about its services. */
import * as z from "zod";
import { nodeCall, noFields } from "./node-call.ts";

export const MAX_STATS_PERIODS = 400;

const name = z.string().max(500);
const amount = z.number().nonnegative();

/** What a service used on one node in one period. Points in time are in seconds since the epoch. */
const statsCell = z.object({
  first: amount,
  last: amount,
  /** How long it had a task. */
  ms: amount,
  cpuMs: amount,
  throttledMs: amount,
  memory: amount,
  oomKills: amount,
  oomAt: amount,
  /** The tasks that ended unasked with an error, or were stopped as unhealthy. */
  failures: amount,
  /** The tasks that ended unasked with status 0. */
  exits: amount,
  received: amount,
  sent: amount,
  requests: amount,
  errors: amount,
  responseMs: amount,
});
export type StatsCell = z.infer<typeof statsCell>;

const nodeStats = z.object({
  /** A service has one cell for each period, which is null if nothing was recorded. */
  services: z.array(z.object({ name, stack: name, cells: z.array(statsCell.nullable()).max(MAX_STATS_PERIODS) })),
  /** Why the node fails to store or read its rows. */
  problem: z.string().max(1_000).optional(),
});
export type NodeStats = z.infer<typeof nodeStats>;

const routeTraffic = z.object({
  service: name,
  domain: name,
  /** The requests and the errors among them in each half minute, newest first. */
  periods: z.array(z.tuple([amount, amount])).max(100),
  /** The time since most requests last succeeded, and since the first failure after that. */
  workedAgoMs: amount.optional(),
  failingForMs: amount.optional(),
});
export type RouteTraffic = z.infer<typeof routeTraffic>;

export const statsCalls = {
  /**
   * Returns the periods between `bounds`, which are in milliseconds since the epoch. With `isLive`, they are filled with
   * the latest samples, whatever the node's clock says. `name` selects a stack or a service, and may match too many.
   */
  read: nodeCall(
    { method: "POST", path: "/skein/v1/stats/node", fieldsIn: "body" },
    {
      request: z.object({ name, bounds: z.array(amount).max(MAX_STATS_PERIODS + 1), isLive: z.boolean() }),
      response: nodeStats,
      timeoutMs: () => 5_000,
    },
  ),
  /** Returns the recent requests through the node's HTTPS proxy. */
  traffic: nodeCall(
    { method: "GET", path: "/skein/v1/stats/node/traffic", fieldsIn: "query" },
    { request: noFields, response: z.array(routeTraffic), timeoutMs: () => 5_000 },
  ),
};
