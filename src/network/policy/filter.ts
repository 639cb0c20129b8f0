/**
 * Plans the table `skein-policy` on an overlay's bridge, which judges connections to this host's tasks by their `from`
 * labels. A map leads from the destination to the service's chain. Tasks come and go as set elements; rules change only
 * with labels. Pure.
 */
import { memoizeLast } from "../../base/collections/memo.ts";
import { ANY_CALLER, workloadName } from "../../base/policy/identity.ts";
import { policyOn } from "../../base/policy/labels.ts";
import type { PolicySubject } from "../../base/policy/verdict.ts";
import type { Attached } from "../plan/inputs.ts";
import {
  baseChain,
  chain,
  FILTER,
  namedMap,
  namedSet,
  type PlannedTable,
  type TablePart,
  tableOf,
} from "../plan/nft-table.ts";
import type { NetworkState } from "../state.ts";
import { callerSet } from "./callers.ts";
import { ephemeralPorts, sandboxSubject } from "./members.ts";
import {
  endpointAddresses,
  ipFamilies,
  NEIGHBOUR_DISCOVERY,
  NOT_SYN,
  objectName,
  portMatch,
  subnetIn,
  verdictChains,
} from "./rules.ts";
import type { TrackingFamily } from "./tracking.ts";

const TABLE = "skein-policy";
const verdicts = verdictChains("ingress");

/** Builds the base chain. The bridge family uses prerouting, because its forward hook cannot send a rejection. */
const hooked = (family: TrackingFamily, rules: readonly string[]): TablePart =>
  baseChain("frames", "filter", family === "bridge" ? "prerouting" : "forward", FILTER, rules);

const chainOf = memoizeLast((subject: PolicySubject, network: NetworkState, firstEphemeral: number) => {
  const { workload } = subject;
  const policy = policyOn(subject.policy, network.spec.labels);
  const subnets = ipFamilies.flatMap((ipFamily) =>
    subnetIn(network, ipFamily.family).map((subnet) => ({ ...ipFamily, subnet })),
  );
  const allowing = (isMeant: (caller: string) => boolean, source: (caller: string) => string) => {
    const rules = policy.from.flatMap(({ ports, peers }) => peers.filter(isMeant).map((caller) => ({ ports, caller })));
    return [
      ...rules.map(({ ports, caller }) => `${portMatch(ports)}${source(caller)}goto allowed`),
      ...new Set(rules.flatMap(({ caller }) => subnets.map(({ ping }) => `${ping} ${source(caller)}goto allowed`))),
    ];
  };
  const [refused, dropped] = policy.audit ? ["audited", "audited"] : ["refused", "dropped"];
  const rules = [
    // Accept non-SYN segments to ephemeral ports. Tracking starts when this table is loaded, so the server of an older
    // connection looks like a caller if it sends first.
    `${NOT_SYN} tcp dport >= ${firstEphemeral} accept`,
    ...allowing(
      (caller) => caller === ANY_CALLER,
      () => "",
    ),
    ...subnets.flatMap(({ family, ip, subnet }) => [
      `${ip} saddr != ${subnet} goto ${refused}`,
      `ether saddr . ${ip} saddr != @known${family} goto ${dropped}`,
    ]),
    ...allowing(
      (caller) => caller !== ANY_CALLER,
      (caller) => `ether saddr @${callerSet(caller)} `,
    ),
    `goto ${refused}`,
  ];
  return chain(objectName("to", workloadName(workload), `${workloadName(workload)}\n${rules.join("\n")}`), rules);
});

/**
 * Builds the table for the `judged` endpoints of a network. `sets` returns the identity sets (`callers.ts`) for the
 * callers that the rules name.
 */
export function filterTable(
  family: TrackingFamily,
  network: NetworkState,
  judged: readonly Attached[],
  sets: (callers: ReadonlySet<string>) => readonly TablePart[],
): PlannedTable {
  const callees = judged.map(({ sandbox, endpoint }) => ({
    endpoint,
    rules: chainOf(sandboxSubject(sandbox), network, ephemeralPorts(sandbox).first),
  }));
  const callers = new Set(
    judged.flatMap(({ sandbox }) =>
      policyOn(sandboxSubject(sandbox).policy, network.spec.labels).from.flatMap(({ peers }) => peers),
    ),
  );
  callers.delete(ANY_CALLER);
  return tableOf(family, TABLE, [
    ...sets(callers),
    ...verdicts,
    ...new Map(callees.map(({ rules }) => [rules.name, rules])).values(),
    ...ipFamilies.map(({ family, type }) =>
      namedMap(
        `callees${family}`,
        `${type} : verdict`,
        callees.flatMap(({ endpoint, rules }) =>
          endpointAddresses(endpoint, family).map((to) => `${to} : goto ${rules.name}`),
        ),
      ),
    ),
    // Every SYN is judged, whatever its state. So is every datagram of a caller: conntrack knows no MACs, and would
    // pass the next owner of the caller's address.
    hooked(family, [
      `${NOT_SYN} ct state established accept`,
      "meta l4proto != tcp ct direction reply accept",
      "ct state related accept",
      `${NEIGHBOUR_DISCOVERY} accept`,
      ...ipFamilies.map(({ family, ip }) => `${ip} daddr vmap @callees${family}`),
    ]),
  ]);
}

/**
 * Builds the ingress network's table, which lets tasks with egress rules only reply there, because that network leads
 * to every published port. `clients` lists, as "address . port", the clients that connected before tracking started.
 */
export const replyOnlyTable = (
  family: TrackingFamily,
  restricted: readonly Attached[],
  clients: readonly string[],
): PlannedTable =>
  tableOf(family, TABLE, [
    namedSet("restricted", "ether_addr", [...new Set(restricted.map(({ endpoint }) => endpoint.mac))]),
    namedSet("clients", "ipv4_addr . inet_service", [...new Set(clients)]),
    hooked(family, [
      "ether saddr != @restricted accept",
      "ct direction reply accept",
      `${NOT_SYN} ip daddr . tcp dport @clients accept`,
      "meta protocol { ip, ip6 } drop",
    ]),
  ]);
