/** Plans where a packet from a local container goes, from the gossip records and the kernel's state. Pure. */
import { plainIp, isLoopback } from "../../base/net/address.ts";
import { taskForClient } from "../balancer/affinity.ts";
import type { NatPath, NetworkInfo, ServiceInfo } from "../inspect/types.ts";
import type { EndpointState, SandboxState } from "../state.ts";
import { subnetCovers } from "../probes/collisions.ts";
import { HOST_PLACE, type PlannedWay, type SourcePlan } from "./protocol.ts";

export interface TraceInputs {
  readonly sandbox: SandboxState;
  /** The sandbox's display name. */
  readonly from: string;
  /** This host's name, and the names of others by address. */
  readonly hostname: string;
  readonly hosts: Readonly<Record<string, string>>;
  readonly networks: readonly NetworkInfo[];
  readonly services: readonly ServiceInfo[];
  /** Whether TCP connections to this virtual IP are load-balanced at `connect()`. */
  readonly atConnect?: (vip: string) => boolean;
  /** The default route's gateway and network, if the sandbox has external connectivity. */
  readonly wayOut: { readonly gateway: string; readonly ifName: string; readonly network: string } | undefined;
}

type Path = Omit<PlannedWay, "address" | "share">;
type Steps = PlannedWay["steps"];

export const unknownPath: Path = {
  steps: [],
  name: "",
  network: "",
  place: "",
  host: "",
  otherNetwork: "",
  port: 0,
  names: [],
  isPending: false,
  isShadowed: false,
  staleMac: "",
};

const choices = {
  random: "chosen at random",
  local: "on this host if it has any (skein.balance=local)",
  client: "chosen by client address (skein.balance=client)",
};
export const choiceOf = (balance: "local" | "client" | undefined): string => choices[balance ?? "random"];

export function planWays(
  addresses: readonly string[],
  inputs: TraceInputs,
): Pick<SourcePlan, "steps" | "ways" | "vip" | "service"> {
  const steps: Steps = [];
  const step = (what: string, ok = true) => steps.push({ where: inputs.from, what, ok });
  let balanced = { vip: "", service: "" };
  const ways = addresses.flatMap((address): PlannedWay[] => {
    const called = serviceAt(address, inputs);
    if (!called) return [{ address, share: 1 / addresses.length, ...pathTo(address, inputs) }];
    const { service, network } = called;
    balanced = { vip: address, service: service.name };
    const serving = network.backends.filter(({ share }) => share > 0);
    const choice =
      serving.length === 0
        ? "no task is available: refused"
        : `DNAT to one of ${serving.length}, ${choiceOf(network.balance)}`;
    if (inputs.atConnect?.(address))
      step(`connect(): TCP to ${address} goes directly to a task of ${service.name}; other protocols use nftables`);
    step(
      `nft ${address.includes(":") ? "ip6" : "ip"} skein-vips: ${address} is the VIP of ${service.name}, ${choice}`,
      serving.length > 0,
    );
    const client = inputs.sandbox.endpoints.find(({ networkId }) => networkId === network.networkId)?.ipv4 ?? "";
    const sticky = network.balance === "client" ? taskForClient(serving, plainIp(client)) : undefined;
    return (sticky ? [{ ...sticky, share: 1 }] : serving).map((backend) => {
      const at = address.includes(":") ? backend.address6 : backend.address;
      return { address: at, share: backend.share / addresses.length, ...pathTo(at, inputs) };
    });
  });
  return { steps, ways, ...balanced };
}

/** The service that has this VIP on a network of the sandbox. */
function serviceAt(
  address: string,
  { sandbox, services }: TraceInputs,
): { service: ServiceInfo; network: ServiceInfo["networks"][number] } | undefined {
  const on = new Set(sandbox.endpoints.map(({ networkId }) => networkId));
  for (const service of services) {
    const network = service.networks.find(
      ({ networkId, vip, vip6, ingress }) => [vip, vip6].includes(address) && !ingress && on.has(networkId),
    );
    if (network) return { service, network };
  }
  return undefined;
}

const has = (address: string) => (endpoint: { address: string; address6: string }) =>
  endpoint.address === address || endpoint.address6 === address;

function pathTo(address: string, inputs: TraceInputs): Path {
  const { sandbox, from, networks } = inputs;
  const own = sandbox.endpoints.flatMap(({ ipv4, ipv6 }) => [ipv4, ipv6].map(plainIp));
  if (own.includes(address) || isLoopback(address)) {
    const steps = [{ where: from, what: `${address} is its own address: lo`, ok: true }];
    return { ...unknownPath, steps, name: from, place: sandbox.id };
  }
  for (const endpoint of sandbox.endpoints) {
    const network = networks.find(({ id }) => id === endpoint.networkId);
    if (network?.subnets.some(({ subnet }) => subnetCovers(subnet, address)))
      return through(network, endpoint, address, inputs);
  }
  const [onOtherNetwork] = networks.flatMap(({ name, here, elsewhere }) => {
    const owner = here.find(has(address)) ?? elsewhere.find(has(address));
    return owner ? [{ name: owner.name, otherNetwork: name }] : [];
  });
  return { ...routed(address, inputs), ...onOtherNetwork };
}

/** Plans from the container's interface through its network's bridge. */
function through(network: NetworkInfo, endpoint: EndpointState, address: string, inputs: TraceInputs): Path {
  const { from, hostname, hosts } = inputs;
  const path: Path = { ...unknownPath, steps: [], network: network.id };
  const step = (what: string, ok: boolean, where = hostname) => path.steps.push({ where, what, ok });
  const link = network.links.find(({ name }) => name === endpoint.outerName);
  const up = !link || link.state === "up";
  const stands = link && !up ? `, which is ${link.state}` : "";
  step(`${endpoint.ifName} on network ${network.name}, to ${endpoint.outerName || "its device"}${stands}`, up, from);
  const neighbour = network.here.find(has(address));
  if (neighbour) {
    step(`bridge, to ${neighbour.link || "its device"} of ${neighbour.name}`, true);
    return { ...path, name: neighbour.name, place: neighbour.sandbox };
  }
  // These drivers lead to the physical network, whose other addresses Skein does not know.
  if (network.driver === "macvlan" || network.driver === "ipvlan") return path;
  if (network.subnets.some(({ gateway }) => gateway === address)) {
    step(`${address} is the network's gateway, on the bridge itself`, true);
    return network.driver === "bridge" ? { ...path, name: hostname, place: HOST_PLACE } : path;
  }
  const remote = network.elsewhere.find(
    (endpoint) => has(address)(endpoint) && endpoint.unused === "" && endpoint.host !== "",
  );
  if (!remote) {
    const record = network.elsewhere.find(has(address));
    const why = record ? `its record is not used: ${record.unused || record.state}` : "no container has it";
    step(`${address} is unknown on network ${network.name}: ${why}`, false);
    return path;
  }
  const peer = hosts[remote.host] ?? hosts[remote.announcedBy.address];
  const label = peer ? `${peer} (${remote.host})` : `host ${remote.host}`;
  step(`vxlan0 resolves ${address} to ${remote.mac}${wrong("neighbour", remote.neighbour)}`, isRight(remote.neighbour));
  step(`vxlan0 sends ${remote.mac} to ${label}${wrong("fdb", remote.fdb)}`, isRight(remote.fdb));
  const host = network.hosts.find((candidate) => candidate.address === remote.host);
  const vni = network.subnets.find(({ vni: subnetVni }) => subnetVni !== undefined)?.vni ?? 0;
  const state = host?.state ?? "unknown";
  const key = host?.keys?.sends;
  const encryption = key === undefined ? "" : key === "" ? ", no key to encrypt it" : `, encrypted with key ${key}`;
  const gossip = state === "alive" ? "" : `; gossip reports it as ${state}`;
  step(`UDP to ${peer ?? remote.host}, VNI ${vni}${encryption}${gossip}`, state === "alive" && key !== "");
  if (host?.natPath) step(natPathStep(host.natPath, hosts), !host.natPath.isLost);
  return { ...path, name: remote.name, place: `${network.id}/${address}`, host: remote.host };
}

function natPathStep({ relay, endpoint, isLost }: NatPath, names: TraceInputs["hosts"]): string {
  if (isLost) return "one of the hosts is behind NAT, and no path replies, either directly or through a manager";
  if (relay === "") return `the path is direct, to ${endpoint}`;
  return `no direct path replies, so the manager ${names[relay] ?? relay} forwards it`;
}

const isRight = (verdict: string) => verdict === "ok" || verdict === "";
const wrong = (what: string, verdict: string) => (isRight(verdict) ? "" : ` (the kernel's ${what}: ${verdict})`);

function routed(address: string, { from, hostname, wayOut }: TraceInputs): Path {
  if (!wayOut) return { ...unknownPath, steps: [{ where: from, what: `no route to ${address}`, ok: false }] };
  const { gateway, ifName, network } = wayOut;
  const steps = [
    { where: from, what: `${ifName} on network ${network}, default route via ${gateway}`, ok: true },
    { where: hostname, what: "masqueraded, then the host's routes", ok: true },
  ];
  return { ...unknownPath, steps };
}
