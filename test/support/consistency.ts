/**
 * Checks that a lab's hosts agree on a network: the endpoints that each engine reports must exactly match the FDB
 * entries, neighbour entries and backends on all other hosts. Reads kernel state with `bridge`, `ip` and `nft`.
 */
import type { TestLab } from "./lab.ts";

interface Shown {
  readonly Id: string;
  readonly Ingress: boolean;
  readonly Containers: Record<string, { MacAddress: string; IPv4Address: string }>;
}

/** Derives the MAC of a host's ingress veth from that of its ingress_sbox. */
const ingressVethMac = (mac: string): string => `06${mac.slice(2)}`;

/** Returns one line per inconsistency. */
export async function inconsistencies(lab: TestLab, network: string): Promise<string[]> {
  const hosts = lab.lab.spec.hosts;
  const shown = new Map<string, Shown>();
  for (const { name } of hosts) {
    const { code, stdout } = await lab.try(name, "network", "inspect", network);
    if (code !== 0) continue;
    const [one] = JSON.parse(stdout) as Shown[];
    if (one) shown.set(name, one);
  }
  const wrong: string[] = [];
  for (const [name, { Id }] of shown) {
    const pin = await namespaceOf(lab, name, Id);
    const { stdout: fdb } = await lab.in(name, "nsenter", `--net=${pin}`, "bridge", "fdb", "show", "dev", "vxlan0");
    const { stdout: neigh } = await lab.in(name, "nsenter", `--net=${pin}`, "ip", "neigh", "show", "dev", "vxlan0");
    const have = {
      fdb: [...fdb.matchAll(/^(\S+) dst (\S+) .*self permanent/gm)].map(([, mac, dst]) => `${mac} at ${dst}`),
      neigh: [...neigh.matchAll(/^(\d\S+) lladdr (\S+) PERMANENT/gm)].map(([, ip, mac]) => `${ip} is ${mac}`),
    };
    const want: typeof have = { fdb: [], neigh: [] };
    for (const [other, { Containers }] of shown) {
      if (other === name) continue;
      const vtep = hosts.find((host) => host.name === other)?.address;
      const ours = [name, other].every((host) => lab.lab.state.engines[host] !== "dockerd");
      for (const [key, { MacAddress, IPv4Address }] of Object.entries(Containers)) {
        want.fdb.push(`${MacAddress} at ${vtep}`);
        // The other host's ingress veth, which Docker nodes do not know.
        if (ours && key === "ingress-sbox") want.fdb.push(`${ingressVethMac(MacAddress)} at ${vtep}`);
        want.neigh.push(`${IPv4Address.split("/")[0]} is ${MacAddress}`);
      }
    }
    for (const kind of ["fdb", "neigh"] as const) {
      wrong.push(...want[kind].filter((one) => !have[kind].includes(one)).map((one) => `${name}: no ${kind} ${one}`));
      wrong.push(
        ...have[kind].filter((one) => !want[kind].includes(one)).map((one) => `${name}: stale ${kind} ${one}`),
      );
    }
  }
  return wrong;
}

/** Returns the path of an overlay network's namespace on a host. Docker Engine numbers its namespaces. */
export async function namespaceOf(lab: TestLab, host: string, networkId: string): Promise<string> {
  const short = networkId.slice(0, 10);
  if (lab.lab.state.engines[host] !== "dockerd") return `/run/docker/netns/1-${short}`;
  const dir = `${lab.host(host).runDir}/docker/netns`;
  return (await lab.in(host, "sh", "-c", `ls -d ${dir}/*-${short}`)).stdout.trim();
}

/**
 * Returns the DNAT targets in an `nft` listing, in order, without the fallback to the first one that ends a long chain.
 */
export function dnatTargets(listing: string, address = /\d+\.\d+\.\d+\.\d+/): string[] {
  const each = new RegExp(`\\s(?:[\\d.]+ :|dnat to) (${address.source})`, "g");
  return [...listing.replace(/ map @\S+\n\s*dnat to \S+$/gm, "").matchAll(each)].map(([, found]) => found ?? "").sort();
}

/** Returns the DNAT targets of an nftables table in a namespace. */
export async function translations(lab: TestLab, host: string, pin: string, table: string): Promise<string[]> {
  const { stdout } = await lab.in(host, "nsenter", `--net=${pin}`, "nft", "list", "table", "ip", table);
  return dnatTargets(stdout);
}

/** Backends of the routing mesh on a host. */
export const meshBackends = (lab: TestLab, host: string) =>
  translations(lab, host, "/run/docker/netns/ingress_sbox", "skein-mesh");

/** Returns the backends that a host reaches through its ingress veth. */
export async function ingressVethBackends(lab: TestLab, host: string): Promise<string[]> {
  const { stdout } = await lab.in(host, "nft", "list", "table", "ip", "skein-ingress");
  // Traffic for ingress_sbox goes to its docker_gwbridge address, which this pattern excludes.
  return dnatTargets(stdout, /10\.\d+\.\d+\.\d+/);
}

/** Returns the addresses of a service's running containers on a network, across all hosts. */
export async function tasksOf(lab: TestLab, service: string, network: string): Promise<string[]> {
  const found: string[] = [];
  for (const { name } of lab.lab.spec.hosts) {
    const filter = `label=com.docker.swarm.service.name=${service}`;
    const ids = (await lab.ok(name, "ps", "--quiet", "--filter", filter)).split("\n").filter(Boolean);
    if (ids.length === 0) continue;
    const format = `{{(index .NetworkSettings.Networks "${network}").IPAddress}}`;
    found.push(...(await lab.ok(name, "inspect", "--format", format, ...ids)).split("\n"));
  }
  return found.sort();
}

/** Returns the sorted MAC addresses of all mesh entry points: each host's ingress_sbox and ingress veth. */
export async function meshEntryMacs(lab: TestLab): Promise<string[]> {
  const format = '{{range $key, $one := .Containers}}{{if eq $key "ingress-sbox"}}{{$one.MacAddress}}{{end}}{{end}}';
  const hosts = lab.lab.spec.hosts;
  return (await Promise.all(hosts.map(({ name }) => lab.ok(name, "network", "inspect", "--format", format, "ingress"))))
    .filter(Boolean)
    .flatMap((mac) => [mac, ingressVethMac(mac)])
    .sort();
}

/** Returns the sorted MAC addresses of the entry points through which a task replies to mesh clients. */
export async function entryMacsOf(lab: TestLab, host: string, container: string): Promise<string[]> {
  const pin = await lab.ok(host, "inspect", "--format", "{{.NetworkSettings.SandboxKey}}", container);
  const map = ["nft", "list", "map", "netdev", "skein-mesh", "entries"];
  const { stdout } = await lab.in(host, "nsenter", `--net=${pin}`, ...map);
  return [...stdout.matchAll(/ : (\S\S:[0-9a-f:]+)/g)].map(([, mac]) => mac ?? "").sort();
}
