/**
 * The routing mesh, second station: ingress_sbox. Table `ip skein-mesh`.
 *
 * 1. From docker_gwbridge, to this sandbox's address, port P. nat `prerouting`: one of the service's tasks at random,
 *    by its ingress address, port P kept: so do real Docker nodes, and so do tasks expect it. A port without tasks
 *    refuses.
 * 2. Over the ingress network to the task, here or on another host (mesh-task.ts). The client's address is kept,
 *    with these exceptions that get this sandbox's own:
 *    - tasks whose node cannot send answers back through the entry node (`hidden`: real Docker nodes), and tasks
 *      of a service that asks for it;
 *    - sources that a task has as an address of its own (`local-to-tasks`);
 *    - sources on docker_gwbridge, an address that every host has.
 *    Overlay packets are smaller than others: `clamping` tells both ends of TCP connections.
 * 3. The answer arrives here, is translated back and leaves by the default route, docker_gwbridge.
 */
import {
  baseChain,
  DSTNAT,
  MANGLE,
  namedSet,
  ofAddresses,
  type PlannedTable,
  SRCNAT,
  tableOf,
} from "../plan/nft-table.ts";
import { CLAMP_MSS, portDnatRules, localToTasks, quoted } from "./nft-fragments.ts";
import type { MeshSandbox } from "./types.ts";

export function meshSandboxTable(state: MeshSandbox): PlannedTable {
  const hidden = new Set(
    state.ports.flatMap(({ backends }) => backends.filter((one) => !one.returnsToEntry).map((one) => one.address)),
  );
  const ports = state.ports.map((port) => ({ ...port, tasks: port.backends.map(({ address }) => address) }));
  const services = portDnatRules("services", ports);
  const out = `oifname ${quoted(state.ingressDevice)}`;
  return tableOf("ip", "skein-mesh", [
    services.map,
    namedSet("hidden", "ipv4_addr", [...hidden]),
    ofAddresses(namedSet("local-to-tasks", "ipv4_addr", localToTasks(state.ports))),
    ...services.chains,
    baseChain("prerouting", "nat", "prerouting", DSTNAT, [
      `iifname ${quoted(state.gatewayDevice)} fib daddr type local meta l4proto . th dport vmap @services`,
    ]),
    baseChain("clamping", "filter", "forward", MANGLE, [CLAMP_MSS]),
    baseChain("postrouting", "nat", "postrouting", SRCNAT, [
      `${out} ip saddr ${state.gatewaySubnet} snat to ${state.ingressAddress}`,
      `${out} ip saddr @local-to-tasks snat to ${state.ingressAddress}`,
      `${out} ip daddr @hidden snat to ${state.ingressAddress}`,
    ]),
  ]);
}
