/**
 * Traces the path of a packet from a local container to a name or address, using the plan, the gossip records and the
 * kernel's state. It sends no packet, so it cannot see faults on or between other hosts. Pure.
 */
import { contains, parseCidr, parseIp, plainIp } from "../../base/net/address.ts";
import type { EndpointState, SandboxState } from "../state.ts";
import type { BackendView, NetworkInfo, ServiceInfo, Trace, TraceStep } from "./types.ts";

export interface TraceInputs {
  readonly sandbox: SandboxState;
  /** The sandbox's display name. */
  readonly from: string;
  readonly networks: readonly NetworkInfo[];
  readonly services: readonly ServiceInfo[];
  /** Resolves a name as the sandbox's resolver does; undefined if none of its networks has the name. */
  readonly resolve: (name: string) => readonly string[] | undefined;
  /** Whether TCP connections to this virtual IP are load-balanced at `connect()`. */
  readonly atConnect?: (vip: string) => boolean;
  /** The default route's gateway and network, if the sandbox has external connectivity. */
  readonly wayOut: { readonly gateway: string; readonly ifName: string; readonly network: string } | undefined;
}

interface TracedPath {
  readonly steps: TraceStep[];
  readonly reaches: boolean;
}

export function trace(to: string, inputs: TraceInputs): Trace {
  const { from, sandbox } = inputs;
  const common: TraceStep[] = [];
  const result = (ways: Trace["ways"]): Trace => ({ from, to, steps: common, ways });
  const step = (what: string, ok = true) => common.push({ where: from, what, ok });
  if (!sandbox.path) {
    step("uses the host network: the host's routes apply");
    return result([]);
  }
  let addresses: readonly string[] = [to];
  if (!parseIp(to)) {
    const found = inputs.resolve(to);
    if (!found || found.length === 0) {
      step(`${to} is not found on the container's networks: the query goes to the upstream DNS servers, if any`, false);
      return result([]);
    }
    addresses = found;
    step(`127.0.0.11: ${to} is ${found.join(", ")}`);
  }
  const ways = addresses.flatMap((address): Trace["ways"] => {
    const called = serviceAt(address, inputs);
    if (!called) return [{ address, share: 1 / addresses.length, ...pathTo(address, inputs) }];
    const { service, backends } = called;
    const serving = backends.filter(({ state }) => state === "serving");
    const choice =
      serving.length === 0 ? "no task is available: refused" : `DNAT to one of ${serving.length}, chosen at random`;
    if (inputs.atConnect?.(address))
      step(`connect(): TCP to ${address} goes directly to a task of ${service.name}; other protocols use nftables`);
    step(
      `nft ${address.includes(":") ? "ip6" : "ip"} skein-vips: ${address} is the VIP of ${service.name}, ${choice}`,
      serving.length > 0,
    );
    return serving.map((one) => {
      const at = address.includes(":") ? one.address6 : one.address;
      return { address: at, share: one.share, ...pathTo(at, inputs) };
    });
  });
  return result(ways);
}

/** The service that has this VIP on a network of the sandbox. */
function serviceAt(
  address: string,
  { sandbox, services }: TraceInputs,
): { service: ServiceInfo; backends: readonly BackendView[] } | undefined {
  const on = new Set(sandbox.endpoints.map(({ networkId }) => networkId));
  for (const service of services) {
    const network = service.networks.find(
      ({ networkId, vip, vip6, ingress }) => [vip, vip6].includes(address) && !ingress && on.has(networkId),
    );
    if (network) return { service, backends: network.backends };
  }
  return undefined;
}

function pathTo(address: string, inputs: TraceInputs): TracedPath {
  const { sandbox, from, networks } = inputs;
  for (const endpoint of sandbox.endpoints) {
    if ([endpoint.ipv4, endpoint.ipv6].some((cidr) => plainIp(cidr) === address)) {
      return { steps: [{ where: from, what: `${address} is its own address: lo`, ok: true }], reaches: true };
    }
    const network = networks.find(({ id }) => id === endpoint.networkId);
    if (network && isOn(network, address)) return through(network, endpoint, address, from);
  }
  return outside(address, inputs);
}

function isOn(network: NetworkInfo, address: string): boolean {
  const ip = parseIp(address);
  return network.subnets.some(({ subnet }) => {
    const parsed = parseCidr(subnet)?.subnet;
    return ip !== undefined && parsed !== undefined && contains(parsed, ip);
  });
}

/** Traces from the container's interface through its network's bridge. */
function through(network: NetworkInfo, endpoint: EndpointState, address: string, from: string): TracedPath {
  const overlay = network.namespace?.split("/").at(-1);
  const where = overlay ?? "host";
  const steps: TraceStep[] = [];
  const link = network.links.find(({ name }) => name === endpoint.outerName);
  const up = !link || link.state === "up";
  const stands = link && !up ? `, which is ${link.state}` : "";
  steps.push({
    where: from,
    what: `${endpoint.ifName} on network ${network.name}, to ${endpoint.outerName || "its device"}${stands}`,
    ok: up,
  });
  const has = (one: { address: string; address6: string }) => one.address === address || one.address6 === address;
  const neighbour = network.here.find(has);
  if (neighbour) {
    steps.push({ where, what: `bridge, to ${neighbour.link} of ${neighbour.name} on this host`, ok: true });
    return end(steps, neighbour.name);
  }
  if (network.subnets.some(({ gateway }) => gateway === address)) {
    steps.push({ where, what: `${address} is the network's gateway, on the bridge itself`, ok: true });
    return { steps, reaches: steps.every(({ ok }) => ok) };
  }
  const remote = network.elsewhere.find((one) => has(one) && one.unused === "" && one.host !== "");
  if (!overlay || !remote) {
    const record = network.elsewhere.find(has);
    const why = record ? `its record is not used: ${record.unused || record.state}` : "no node has announced it";
    steps.push({ where, what: `${address} is unknown here: ${why}`, ok: false });
    return { steps, reaches: false };
  }
  steps.push({
    where,
    what: `vxlan0 resolves ${address} to ${remote.mac}${wrong("neighbour", remote.neighbour)}`,
    ok: remote.neighbour === "ok" || remote.neighbour === "",
  });
  steps.push({
    where,
    what: `vxlan0 sends ${remote.mac} to host ${remote.host}${wrong("fdb", remote.fdb)}; announced by ${remote.announcedBy.node}`,
    ok: remote.fdb === "ok" || remote.fdb === "",
  });
  const host = network.hosts.find((one) => one.address === remote.host);
  const vni = network.subnets.find(({ vni: one }) => one !== undefined)?.vni ?? 0;
  const mtu = host?.pathMtu === undefined ? "" : `, path MTU ${host.pathMtu}`;
  const state = host?.state ?? "unknown";
  const key = host?.keys?.sends;
  const encryption =
    key === undefined ? "" : key === "" ? ", dropped: no key to encrypt it" : `, encrypted with key ${key}`;
  steps.push({
    where: "host",
    what: `UDP to ${remote.host}, VNI ${vni}${encryption}${mtu}${state === "alive" ? "" : `; gossip reports it as ${state}`}`,
    ok: state === "alive" && key !== "",
  });
  return end(steps, remote.name || address);
}

const wrong = (what: string, verdict: string) =>
  verdict === "ok" || verdict === "" ? "" : ` (the kernel's ${what}: ${verdict})`;

function end(steps: TraceStep[], name: string): TracedPath {
  steps.push({ where: name, what: "arrives", ok: true });
  return { steps, reaches: steps.every(({ ok }) => ok) };
}

function outside(address: string, { from, wayOut }: TraceInputs): TracedPath {
  if (!wayOut) return { steps: [{ where: from, what: `no route to ${address}`, ok: false }], reaches: false };
  const { gateway, ifName, network } = wayOut;
  return {
    steps: [
      { where: from, what: `${ifName} on network ${network}, default route via ${gateway}`, ok: true },
      { where: "host", what: "masqueraded, then the host's routes", ok: true },
    ],
    reaches: true,
  };
}
