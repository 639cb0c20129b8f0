/** Describes services and published ports as configured in this node's tables. Pure. */
import { plainIp } from "../../base/net/address.ts";
import { portKey } from "../balancer/nft-fragments.ts";
import type { MeshIngressVeth, MeshPort } from "../balancer/types.ts";
import { balanceOf, eligible } from "../datapath/balance.ts";
import type { meshSandboxOf } from "../datapath/balancer-state.ts";
import type { Participant } from "../discovery/records.ts";
import type { PlanInputs } from "../plan/inputs.ts";
import type { Balance } from "../types.ts";
import { compareAddresses } from "./overlay.ts";
import type { BackendView, PortInfo, ServiceInfo } from "./types.ts";

/** A network's participants: those in use, and those of suspected nodes. */
export interface Participants {
  readonly networkId: string;
  readonly name: string;
  readonly ingress: boolean;
  readonly counting: readonly Participant[];
  readonly suspended: readonly Participant[];
}

export function serviceInfos(networks: readonly Participants[]): ServiceInfo[] {
  const found = new Map<string, Entry>();
  for (const network of networks) {
    for (const [id, members] of groupsOf(network, ({ service }) => (service ? [service.id] : []))) {
      const all = [...members.counting, ...members.suspended];
      const [first] = all;
      if (!first?.service) continue;
      const entry: Entry = found.get(id) ?? { name: first.service.name, networks: [], ports: new Map() };
      found.set(id, entry);
      entry.networks.push({
        network: network.name,
        networkId: network.networkId,
        ingress: network.ingress,
        vip6: all.find(({ vip6 }) => vip6)?.vip6 ?? "",
        vip: all.find(({ service }) => service?.vip)?.service?.vip ?? "",
        ...balanceField(members.counting),
        backends: backends(members.counting, members.suspended),
      });
      for (const { service } of all) {
        for (const { protocol, publishedPort, targetPort } of service?.ingressPorts ?? []) {
          const port = { protocol, published: publishedPort, target: targetPort };
          entry.ports.set(JSON.stringify(port), port);
        }
      }
    }
  }
  return [...found]
    .map(([id, { name, networks: on, ports }]) => ({ id, name, networks: on, ports: [...ports.values()] }))
    .sort((a, b) => (a.name < b.name ? -1 : 1));
}

type Members = Record<"counting" | "suspended", Participant[]>;

function groupsOf(participants: Participants, keysOf: (participant: Participant) => string[]): Map<string, Members> {
  const groups = new Map<string, Members>();
  for (const which of ["counting", "suspended"] as const) {
    for (const participant of participants[which]) {
      for (const key of new Set(keysOf(participant))) {
        const group = groups.get(key) ?? { counting: [], suspended: [] };
        groups.set(key, group);
        group[which].push(participant);
      }
    }
  }
  return groups;
}

type Port = ServiceInfo["ports"][number];
type Entry = { name: string; networks: ServiceInfo["networks"][number][]; ports: Map<string, Port> };

function balanceField(counting: readonly Participant[]): { balance?: Balance } {
  const balance = balanceOf(counting.flatMap(({ service }) => service ?? []));
  return balance ? { balance } : {};
}

function backends(counting: readonly Participant[], suspended: readonly Participant[]): BackendView[] {
  const healthy = counting.filter((participant) => !participant.draining);
  const serving = new Set(eligible(healthy, balanceField(counting).balance).map((participant) => participant.address));
  const backendView = (participant: Participant, state: BackendView["state"]): BackendView => ({
    task: participant.name,
    endpointId: participant.endpointId,
    address: participant.address,
    address6: participant.address6,
    host: participant.hostAddress,
    here: participant.local,
    state,
    share: state === "serving" && serving.has(participant.address) ? 1 / serving.size : 0,
  });
  return [
    ...counting.map((participant) => backendView(participant, participant.draining ? "draining" : "serving")),
    ...suspended.map((participant) => backendView(participant, "suspended")),
  ].sort((a, b) => compareAddresses(a.address, b.address));
}

/** Describes the routing mesh's ports from the local plan (`mesh`) and the ingress network's `participants`. */
export function meshInfos(
  mesh: readonly MeshPort[],
  participants: Participants,
  ends: ReturnType<typeof meshSandboxOf>,
  leg: MeshIngressVeth | undefined,
): PortInfo[] {
  const plannedBy = new Map(mesh.map((port) => [portKey(port), port]));
  const byLeg = new Set(leg?.ports.map(portKey));
  const publishers = groupsOf(participants, ({ service }) => service?.ingressPorts.map(portKey) ?? []);
  return [...publishers].flatMap(([key, { counting, suspended }]) => {
    const planned = plannedBy.get(key);
    const all = [...counting, ...suspended];
    const announced = all.flatMap(({ service }) => service?.ingressPorts.filter((port) => portKey(port) === key) ?? []);
    if (!announced[0]) return [];
    const { protocol, publishedPort } = announced[0];
    // Use the planned backends: with the policy "local" these are only this host's tasks.
    const asked = new Map(planned?.backends.map((backend) => [backend.address, backend.returnsToEntry]));
    const share = asked.size === 0 ? 0 : 1 / asked.size;
    const sandbox = { gateway: plainIp(ends?.gateway.ipv4 ?? ""), ingress: plainIp(ends?.ingress.ipv4 ?? "") };
    const ingressVeth = leg && byLeg.has(key) ? leg.device : "";
    return {
      kind: "mesh",
      protocol,
      port: publishedPort,
      ...(planned?.bound && { addresses: planned.bound }),
      policy: announced.some(({ local }) => local) ? "local" : "mesh",
      ...balanceField(counting),
      proxy: announced.some(({ proxy }) => proxy === true),
      services: [...new Set(all.map(({ service }) => service?.name ?? ""))],
      target: [...new Set(announced.map(({ targetPort }) => targetPort))],
      entry: { ...sandbox, ingressVeth },
      backends: backends(counting, suspended).map((backend) => ({
        ...backend,
        share: asked.has(backend.address) ? share : 0,
        keepsClientAddress: asked.get(backend.address) ?? false,
      })),
    };
  });
}

/** Describes the host ports that local containers publish. */
export function containerPortInfos(
  world: PlanInputs,
  reach: (sandboxId: string) => { ipv4: string; ipv6: string },
): PortInfo[] {
  const found = new Map<string, Extract<PortInfo, { kind: "container" }> & { addresses: string[] }>();
  for (const sandbox of world.sandboxes.values()) {
    const { ipv4, ipv6 } = reach(sandbox.id);
    for (const { protocol, hostIp, hostPort, containerPort } of sandbox.ports) {
      if (hostPort === 0) continue;
      const key = `${sandbox.id} ${protocol} ${hostPort} ${containerPort}`;
      const entry = found.get(key) ?? {
        kind: "container",
        protocol,
        port: hostPort,
        addresses: [],
        container: sandbox.id,
        address: ipv4 || ipv6,
        target: containerPort,
      };
      entry.addresses.push(hostIp || "0.0.0.0");
      found.set(key, entry);
    }
  }
  return [...found.values()];
}
