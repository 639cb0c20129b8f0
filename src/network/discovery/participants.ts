/**
 * Lists a network's participants: the local and remote endpoints that take part in service discovery. The functions are
 * pure, and an unchanged participant keeps its object identity.
 */
import { plainIp } from "../../base/net/address.ts";
import { toIpv6 } from "../../base/net/dual-stack.ts";
import { isProxyNetwork } from "../../base/net/https-labels.ts";
import { memoize, memoizeLast } from "../../base/collections/memo.ts";
import { dualStack } from "../drivers/overlay.ts";
import { attachedTo, type PlanInputs } from "../plan/inputs.ts";
import type { EndpointState, SandboxState } from "../state.ts";
import type { NetworkSpec, ServiceBinding } from "../types.ts";
import type { Participant } from "./records.ts";

/** Adds the IPv6 addresses on a dual-stack network. `isOurs`: whether the node with this gossip name runs Skein. */
export function withIpv6(
  world: PlanInputs,
  networkId: string,
  all: Participant[],
  isOurs: (node: string) => boolean,
): Participant[] {
  const spec = world.networks.get(networkId)?.spec;
  return spec && dualStack(spec) ? all.map((p) => inBothFamilies(p, spec, isOurs(p.owner))) : all;
}

const inBothFamilies = memoizeLast((p: Participant, spec: NetworkSpec, isOnOurs: boolean): Participant => {
  const dual = dualStack(spec);
  if (!dual) return p;
  // Docker nodes do not tunnel IPv6, so only endpoints on Skein nodes get an IPv6 address.
  const address6 = p.local ? p.address6 : (isOnOurs && toIpv6(dual, p.address)) || "";
  const vip6 = address6 && p.service?.vip ? toIpv6(dual, p.service.vip) : undefined;
  return { ...p, address6, ...(vip6 !== undefined && { vip6 }) };
});

/** Puts local participants first, so that they win conflicts. */
export const ownFirst = (participants: readonly Participant[]): Participant[] =>
  participants.toSorted((a, b) => Number(b.local) - Number(a.local));

/** The networks of the routing mesh and of the HTTPS proxy only bring clients in. They add no names, and no own address. */
export const hasNames = (spec: NetworkSpec | undefined): boolean => !spec?.ingress && !isProxyNetwork(spec?.labels);

/** Whether a task that is not healthy yet takes part on this network. Published ports and domains never lead to it. */
export const startsOn = (world: PlanInputs, sandbox: SandboxState, { networkId, role }: EndpointState): boolean =>
  sandbox.isStarting === true && role === "user" && hasNames(world.networks.get(networkId)?.spec);

/** The starting tasks that get their service's connections, because no other task takes them. */
export function standIns(starting: readonly Participant[], ready: readonly Participant[]): Participant[] {
  const served = new Set(ready.map(({ service, draining }) => !draining && service?.id));
  return starting.filter(({ service }) => !served.has(service?.id));
}

const asStarting = memoize((participant: Participant): Participant => ({ ...participant, starting: true }));

export function localParticipants(world: PlanInputs, networkId: string): Participant[] {
  return localWhere(world, networkId, ({ activity }) => activity !== "inactive");
}

export function localStarting(world: PlanInputs, networkId: string): Participant[] {
  return localWhere(world, networkId, (sandbox, endpoint) => startsOn(world, sandbox, endpoint)).map(asStarting);
}

function localWhere(
  world: PlanInputs,
  networkId: string,
  isListed: (sandbox: SandboxState, endpoint: EndpointState) => boolean,
): Participant[] {
  const hostAddress = world.cluster?.advertiseAddress ?? "";
  return attachedTo(world, networkId)
    .filter(({ sandbox, endpoint }) => endpoint.role === "user" && isListed(sandbox, endpoint))
    .map(({ sandbox, endpoint }) => {
      const { name, aliases, ipv4, ipv6, service } = endpoint;
      return localOf(endpoint, name, aliases, ipv4, ipv6, service, sandbox.activity === "draining", hostAddress);
    });
}

/**
 * Converts a local endpoint into a participant. Endpoint state is mutated in place, so every field that is read must be
 * a memoization argument.
 */
const localOf = memoizeLast(
  (
    { id }: EndpointState,
    name: string,
    aliases: readonly string[],
    ipv4: string,
    ipv6: string,
    service: ServiceBinding | undefined,
    draining: boolean,
    hostAddress: string,
  ): Participant => ({
    endpointId: id,
    name,
    aliases,
    address: plainIp(ipv4),
    address6: plainIp(ipv6),
    service,
    draining,
    hostAddress,
    owner: "",
    local: true,
  }),
);
