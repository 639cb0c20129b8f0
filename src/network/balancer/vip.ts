/**
 * Services' virtual addresses, in the namespace of each container that can call them: table `ip skein-vips`, and
 * `ip6 skein-vips` on networks with IPv6, where a service's address is the twin of its IPv4 one as everybody's is.
 *
 * The walk of a packet: the container's connect() to a VIP; nat `output`, once per connection: the destination is
 * looked up in `services`, the chain `deal` rewrites it to one of the tasks at random. From there it is an
 * ordinary packet between two containers, on this host or another: the task sees the caller's own address, nothing
 * is kept in the middle, and no connection is cut for being idle. Ping works as everything else does. `prerouting`
 * does the same for what is only routed through (a container with containers of its own).
 *
 * The map `task-3` has the third task of each service that has one. A connection goes there one time in three, else to the second one
 * time in two, else to the first: evenly, however many there are. So tasks and services come and go as elements, and the rules stay.
 * That matters because the kernel checks all rules of a table for each one that changes, and walks all maps for each new one.
 * Only a large service has a chain and a map of its own.
 *
 * What a connection costs does not depend on the number of services. When a task goes, its connections are forgotten in conntrack:
 * their next packet is then dealt to another task, which resets what it does not know.
 */
import { maxOf } from "../../base/collections/list.ts";
import { memoize } from "../../base/collections/memo.ts";
import {
  baseChain,
  chain,
  DSTNAT,
  namedMap,
  namedSet,
  ofAddresses,
  type PlannedTable,
  replaceScript,
  tableOf,
} from "../plan/nft-table.ts";
import { inSlots } from "./slots.ts";
import { dnatRules, refusalRules, refusalRules6 } from "./nft-fragments.ts";
import type { VipService } from "./types.ts";

const words = {
  4: { family: "ip", type: "ipv4_addr", refusal: refusalRules },
  6: { family: "ip6", type: "ipv6_addr", refusal: refusalRules6 },
} as const;

/** A service of more tasks is large. Each shared map adds to the start of every container. */
export const MAX_SHARED_MAP_TASKS = 32;
/** There are as many maps as one of these, so that their number seldom changes. */
const depths = [4, 8, 16, MAX_SHARED_MAP_TASKS];

const mapOf = (slot: number): string => `task-${slot + 1}`;

/** A large service keeps its first task among the others: a connection that meets its chain in the making finds that empty. */
const partsOf = memoize(({ id, vip, backends }: VipService) => {
  const isLarge = backends.length > MAX_SHARED_MAP_TASKS;
  return {
    // Joined, each is one string: V8 keeps what a template makes in parts, which are slow to sort.
    shared: (isLarge ? backends.slice(0, 1) : inSlots(backends)).map((task) => [vip, task].join(" : ")),
    own: isLarge ? { way: `${vip} : jump svc-${id}`, parts: dnatRules(`svc-${id}`, backends, []) } : undefined,
  };
});

/** All services are of the family. */
export function vipTable(services: readonly VipService[], of: 4 | 6 = 4): PlannedTable {
  const { family, type, refusal } = words[of];
  const all = services.map(partsOf);
  const large = all.flatMap(({ own }) => own ?? []);
  const most = maxOf(all.map(({ shared }) => shared.length));
  const slots = Array.from({ length: depths.find((depth) => depth >= most) ?? most }, (): string[] => []);
  for (const { shared } of all) shared.forEach((element, slot) => void slots[slot]?.push(element));
  const toTask = (slot: number) =>
    `${slot > 0 ? `numgen random mod ${slot + 1} 0 ` : ""}dnat to ${family} daddr map @${mapOf(slot)}`;
  const entry = [`${family} daddr @services goto deal`];
  return tableOf(family, "skein-vips", [
    ofAddresses(
      namedSet(
        "services",
        type,
        services.map(({ vip }) => vip),
      ),
    ),
    ...slots.map((elements, slot) => ofAddresses(namedMap(mapOf(slot), `${type} : ${type}`, elements))),
    namedMap(
      "large",
      `${type} : verdict`,
      large.map(({ way }) => way),
    ),
    ...large.flatMap(({ parts }) => parts),
    chain("deal", [
      `${family} daddr vmap @large`,
      ...slots.map((_, slot) => toTask(slot)).reverse(),
      // Once more: a look-up finds neither element in the moment in which one takes the other's place.
      toTask(0),
      ...refusal,
    ]),
    baseChain("output", "nat", "output", DSTNAT, entry),
    baseChain("prerouting", "nat", "prerouting", DSTNAT, entry),
  ]);
}

/** A script that puts the whole table in place, whatever was there. */
export function renderVips(services: readonly VipService[], of: 4 | 6 = 4): string {
  return replaceScript(vipTable(services, of));
}
