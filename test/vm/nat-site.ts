/** Rented hosts with public addresses, and two sites behind masquerading routers that use the same private subnet. */
import type { NetNs } from "../../src/kernel/types.ts";
import { Internet, publicIp, shellIn } from "../support/internet.ts";
import { TestLab } from "../support/lab.ts";

const GATEWAY = "192.168.1.1";

export const natAddresses = {
  manager: publicIp(11),
  backup: publicIp(12),
  "home-1": "192.168.1.2",
  "home-2": "192.168.1.3",
  office: "192.168.1.2",
} as const;
export const routerAddresses = { home: publicIp(21), office: publicIp(31) } as const;

export type NatHost = keyof typeof natAddresses;

export interface NatSite extends AsyncDisposable {
  readonly lab: TestLab;
  readonly net: Internet;
  readonly routers: Readonly<Record<keyof typeof routerAddresses, NetNs>>;
}

/** No host is in a swarm yet. One that creates a swarm encrypts it by default. */
export async function natSite(name: string, subnet: string, names: readonly NatHost[]): Promise<NatSite> {
  await using held = new AsyncDisposableStack();
  const settings = { "swarm-default-encryption": "wireguard" };
  const lab = held.use(await TestLab.up(name, subnet, { names, settings }));
  const net = held.use(new Internet(lab));
  const routers = {
    home: await net.site(GATEWAY, routerAddresses.home),
    office: await net.site(GATEWAY, routerAddresses.office),
  };
  for (const host of names) {
    const router = host.startsWith("home") ? routers.home : host === "office" ? routers.office : net.core;
    await net.connect(net.host(host), natAddresses[host], router);
  }
  const kept = held.move();
  return { lab, net, routers, [Symbol.asyncDispose]: () => kept.disposeAsync() };
}

/** Gives the router this address and kind of NAT. It forgets its mappings when its link goes down. */
export async function restartRouter(router: NetNs, address: string, ports: "kept" | "random"): Promise<void> {
  await shellIn(
    router,
    `ip -4 addr flush dev eth0
    nft 'flush chain ip site outbound; add rule ip site outbound oifname eth0 masquerade ${ports === "random" ? "fully-random" : ""}'
    ip link set eth0 down; ip link set eth0 up
    ip addr add ${address}/24 dev eth0`,
  );
}
