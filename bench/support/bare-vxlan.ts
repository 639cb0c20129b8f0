/**
 * An overlay with the same devices as an engine's but no nftables or conntrack: the upper bound of this kernel's VXLAN
 * throughput.
 */
import { execFileSync, spawnSync } from "node:child_process";

export interface FlowEnds {
  /** The command prefix that runs a program at this end. */
  readonly near: readonly string[];
  readonly far: readonly string[];
  /** The address of the far end. */
  readonly target: string;
}

const nameOf = (part: string, side: number): string => `skein-hand-${part}${side}`;
const innerOf = (side: number): string => `10.0.9.${side + 1}`;

function remove(): void {
  for (const side of [0, 1]) for (const part of "hsc") spawnSync("ip", ["netns", "delete", nameOf(part, side)]);
}

/**
 * Creates two hosts with these addresses on a lab's bridge, each with one namespace for the network and one for a
 * container.
 */
export function overlayByHand(bridge: string, addresses: readonly [string, string]): FlowEnds & Disposable {
  remove();
  for (const [side, address] of addresses.entries()) {
    const [host, network, container] = [..."hsc"].map((part) => nameOf(part, side));
    const script = `for name in ${host} ${network} ${container}; do ip netns add $name; done
ip link add ${host} master ${bridge} up type veth peer name eth0 netns ${host}
ip -n ${host} address add ${address}/24 dev eth0
ip -n ${host} link set eth0 up
ip -n ${host} link add vxlan0 mtu 1450 netns ${network} type vxlan id 1 dstport 4789 remote ${addresses[1 - side]} nolearning
ip netns exec ${network} sysctl -qe net.bridge.bridge-nf-call-iptables=0
ip -n ${network} link add br0 up type bridge
ip -n ${network} link set vxlan0 master br0 up
ip -n ${network} link add veth0 mtu 1450 master br0 up type veth peer name eth0 mtu 1450 netns ${container}
ip -n ${container} address add ${innerOf(side)}/24 dev eth0
ip -n ${container} link set eth0 up`;
    execFileSync("sh", ["-ec", script]);
  }
  const within = (side: number) => ["ip", "netns", "exec", nameOf("c", side)];
  return { near: within(0), far: within(1), target: innerOf(1), [Symbol.dispose]: remove };
}
