/** Lists what the host's input rules may judge, and the clients that they spare. Pure. */
import { isLoopback, plainIp } from "../../../base/net/address.ts";
import { familyOf } from "../../../kernel/sockets/inet.ts";
import type { HostState, MeshHost } from "../../balancer/types.ts";
import { bridgesOf } from "../../plan/bridges.ts";
import { attachedTo, type PlanInputs } from "../../plan/inputs.ts";
import type { ExemptClients, JudgedPort } from "./table.ts";

/** The ports that other machines reach through DNAT. */
export function judgedPorts(host: HostState | undefined, mesh: MeshHost | undefined): JudgedPort[] {
  const ofContainers = (host?.ports ?? []).map(({ protocol, hostIp, hostPort, address }) => ({
    family: familyOf(address),
    protocol,
    port: hostPort,
    at: hostIp === "0.0.0.0" || hostIp === "::" ? "" : hostIp,
  }));
  const ofMesh = (mesh?.ports ?? []).flatMap(({ protocol, publishedPort, bound = [""] }) =>
    bound.map((at) => ({ family: 4 as const, protocol, port: publishedPort, at })),
  );
  return [...ofContainers, ...ofMesh].filter(({ at }) => at === "" || !isLoopback(plainIp(at)));
}

export function exemptClients(world: PlanInputs): ExemptClients {
  const { networks, names } = bridgesOf(world);
  const addresses = networks.flatMap(({ spec, bridgeByUser }, index) =>
    (bridgeByUser ? attachedTo(world, spec.id) : [])
      .flatMap(({ endpoint }) => [endpoint.ipv4, endpoint.ipv6].filter(Boolean))
      .map((address) => ({ bridge: names[index] ?? "", address: plainIp(address) })),
  );
  return { bridges: names.filter((_, index) => !networks[index]?.bridgeByUser), addresses };
}
