/** Detects kernel features by trying each in a scratch network namespace. */
import { existsSync } from "node:fs";
import { messageOf } from "../base/errors.ts";
import { scratchNetNs } from "./netns.ts";
import { openNft } from "./netfilter/nft.ts";
import { openRtnl } from "./rtnl.ts";
import type { NetNs, NewLink } from "./types.ts";
import { openWireguard } from "./encryption/wireguard.ts";
import { openXfrm } from "./encryption/xfrm.ts";

const vxlan = { kind: "vxlan", name: "probe", vni: 1, port: 4789, local: "", learning: false, proxy: false } as const;

const probes = {
  bridge: (ns) => tryLink(ns, { kind: "bridge", name: "probe" }),
  veth: (ns) => tryLink(ns, { kind: "veth", name: "probe", peer: { name: "probe1" } }),
  vxlan: (ns) => tryLink(ns, vxlan),
  /** BIG TCP: a tunnel carries more than 64 KiB per GSO packet. A kernel without it rejects the size. */
  bigTcpInVxlan: (ns) => {
    using rtnl = openRtnl(ns);
    rtnl.setLink(rtnl.addLink(vxlan).index, { gsoMax: 128 * 1024 });
  },
  macvlan: (ns) => withLower(ns, (lower) => tryLink(ns, { kind: "macvlan", name: "probe", lower, mode: "bridge" })),
  ipvlan: (ns) => withLower(ns, (lower) => tryLink(ns, { kind: "ipvlan", name: "probe", lower, mode: "l2" })),
  dummy: (ns) => tryLink(ns, { kind: "dummy", name: "probe" }),
  vlan: (ns) => withLower(ns, (lower) => tryLink(ns, { kind: "vlan", name: "probe", lower, id: 1 })),
  /** The tc filter that drops loopback addresses, which needs the modules sch_ingress and cls_bpf. */
  loopbackFilter: (ns) => {
    using rtnl = openRtnl(ns);
    rtnl.addLoopbackFilter(1);
  },
  nftables: (ns) => tryNft(ns, "table inet probe { chain c { type nat hook prerouting priority -100; }\n}"),
  /** The netdev ingress hook on the loopback device. */
  nftIngress: (ns) =>
    tryNft(
      ns,
      'table netdev probe { chain c { type filter hook ingress device "lo" priority 0; ip daddr 127.0.0.1 udp dport 1 udp dport set 2; }\n}',
    ),
  /**
   * What the routing mesh needs to preserve client addresses: the netdev egress hook (Linux 5.16), conntrack zones,
   * and rewriting frames, which newer kernels forbid in a user namespace.
   */
  nftEgress: (ns) =>
    withLower(ns, () => {
      tryNft(
        ns,
        'table netdev probe { chain c { type filter hook egress device "lower" priority 0; ether daddr set 2:0:0:0:0:1; }\n}',
      );
      tryNft(
        ns,
        [
          "table ip probe {",
          "chain a { type filter hook prerouting priority -300; ct original zone set ether saddr map { 2:0:0:0:0:1 : 1 }; }",
          "chain b { type route hook output priority -150; meta mark set ct mark; }",
          "chain c { type filter hook forward priority 0; tcp option maxseg size set rt mtu; }",
          "}",
        ].join("\n"),
      );
    }),
  /** Rules can look up the socket that a packet would be delivered to. */
  nftSocket: (ns) =>
    tryNft(ns, "table ip probe { chain c { type filter hook prerouting priority 0; socket wildcard 0 accept; }\n}"),
  /** IPsec policies. The ciphers may still be missing. */
  xfrm: (ns) => openXfrm(ns)[Symbol.dispose](),
  /** Docker-compatible overlay encryption, and the nftables matches that drop plaintext. */
  esp: (ns) => tryEsp(ns, "192.0.2.1", "192.0.2.2"),
  esp6: (ns) => tryEsp(ns, "2001:db8::1", "2001:db8::2"),
  /** Includes IPv6, because hosts have IPv6 addresses inside the tunnel. */
  wireguard: (ns) => {
    tryLink(ns, { kind: "wireguard", name: "probe" });
    using wireguard = openWireguard(ns);
    wireguard.configure("probe", { privateKey: Buffer.alloc(32, 1), port: 0 });
    using rtnl = openRtnl(ns);
    rtnl.addAddr(rtnl.link("probe")?.index ?? 0, "fd00::1", 128, { nodad: true });
  },
  ipv6: (ns) => {
    using rtnl = openRtnl(ns);
    rtnl.addAddr(1, "fd00::1", 128, { nodad: true });
  },
  ipVs: () => {
    if (!existsSync("/proc/net/ip_vs")) throw new Error("/proc/net/ip_vs is missing");
  },
  nftBridge: (ns) => tryNft(ns, "table bridge probe { chain c { type filter hook prerouting priority 0; }\n}"),
  /** nf_conntrack_bridge, and rejections sent by a bridge. */
  bridgeConntrack: (ns) =>
    tryNft(ns, "table bridge probe { chain c { type filter hook prerouting priority 0; ct state new reject; }\n}"),
  bridgeNetfilter: () => {
    if (!existsSync("/proc/sys/net/bridge")) throw new Error("/proc/sys/net/bridge is missing");
  },
} satisfies Record<string, (ns: NetNs) => void>;

export type Feature = keyof typeof probes;

const known = new Map<Feature, string | undefined>();

/**
 * Returns why a feature is missing, or undefined if it is available. Each is probed on first use, which takes about 10
 * ms.
 */
export function missingFeature(feature: Feature): string | undefined {
  if (!known.has(feature)) known.set(feature, probe(feature));
  return known.get(feature);
}

export function hasKernelFeature(feature: Feature): boolean {
  return missingFeature(feature) === undefined;
}

/** Loads an nftables script into a scratch namespace. Returns the error of libnftables or the kernel, if there is one. */
export function rejectionOf(script: string): string | undefined {
  using ns = scratchNetNs();
  using nft = openNft(ns);
  try {
    nft.run(script);
    return undefined;
  } catch (error) {
    // A temporary shortage of memory or descriptors does not mean that the script is unsupported.
    if (/Cannot allocate memory|No buffer space|Too many open files/.test(messageOf(error))) throw error;
    return messageOf(error);
  }
}

function probe(feature: Feature): string | undefined {
  // The probe's objects are destroyed with its namespace, so no deletion has to be awaited.
  using ns = scratchNetNs();
  try {
    probes[feature](ns);
    return undefined;
  } catch (error) {
    return messageOf(error);
  }
}

function tryLink(ns: NetNs, link: NewLink): void {
  using rtnl = openRtnl(ns);
  rtnl.addLink(link);
}

function tryEsp(ns: NetNs, src: string, dst: string): void {
  using xfrm = openXfrm(ns);
  xfrm.addState({ src, dst, spi: 256, reqid: 1, key: Buffer.alloc(20) });
  tryNft(ns, "table inet probe { chain c { type filter hook input priority 0; ipsec in reqid 1 drop; }\n}");
  tryNft(ns, "table inet probe { chain d { type filter hook output priority 0; rt ipsec missing drop; }\n}");
}

function withLower(ns: NetNs, fn: (lower: number) => void): void {
  using rtnl = openRtnl(ns);
  fn(rtnl.addLink({ kind: "veth", name: "lower", up: true, peer: { name: "lower1", up: true } }).index);
}

function tryNft(ns: NetNs, script: string): void {
  using nft = openNft(ns);
  nft.run(script);
}
