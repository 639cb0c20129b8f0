/**
 * Services' virtual addresses, in the namespace of each container that can call them: table `ip skein-vips`, and
 * `ip6 skein-vips` on networks with IPv6, where a service's address is the twin of its IPv4 one as everybody's is.
 *
 * The walk of a packet: the container's connect() to a VIP; nat `output`, once per connection: the destination is
 * looked up in `services`, the service's chain rewrites it to one of the tasks at random. From there it is an
 * ordinary packet between two containers, on this host or another: the task sees the caller's own address, nothing
 * is kept in the middle, and no connection is cut for being idle. Ping works as everything else does. `prerouting`
 * does the same for what is only routed through (a container with containers of its own).
 *
 * Cost: one look-up whatever the number of services. When a task goes, its connections are forgotten in conntrack: their
 * next packet is then dealt to another task, which resets what it does not know.
 */
import { lastPer } from "../../base/memo.ts";
import { baseChain, DSTNAT, namedMap, type PlannedTable, replaceScript, tableOf } from "../plan/table.ts";
import { dealing, refusalRules, refusalRules6 } from "./text.ts";
import type { VipService } from "./types.ts";

const words = {
  4: { family: "ip", type: "ipv4_addr", refusal: refusalRules },
  6: { family: "ip6", type: "ipv6_addr", refusal: refusalRules6 },
} as const;

const chainOf = (service: VipService): string => `svc-${service.id}`;

const partsOf = lastPer((service: VipService, of: 4 | 6) => ({
  element: `${service.vip} : goto ${chainOf(service)}`,
  dealt: dealing(chainOf(service), service.backends, words[of].refusal),
}));

/** All services are of the family. */
export function vipTable(services: readonly VipService[], of: 4 | 6 = 4): PlannedTable {
  const { family, type } = words[of];
  const parts = services.map((service) => partsOf(service, of));
  const entry = [`${family} daddr vmap @services`];
  return tableOf(family, "skein-vips", [
    namedMap(
      "services",
      `${type} : verdict`,
      parts.map(({ element }) => element),
    ),
    ...parts.flatMap(({ dealt }) => dealt),
    baseChain("output", "nat", "output", DSTNAT, entry),
    baseChain("prerouting", "nat", "prerouting", DSTNAT, entry),
  ]);
}

/** A script that puts the whole table in place, whatever was there. */
export function renderVips(services: readonly VipService[], of: 4 | 6 = 4): string {
  return replaceScript(vipTable(services, of));
}
