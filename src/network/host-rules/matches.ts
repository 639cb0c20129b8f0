/** Evaluates one iptables match for a packet of which only the container's end is known. Pure. */
import { containsSubnet, overlaps, parseCidr, parseIp, type Subnet } from "../../base/net/address.ts";
import type { RuleMatch } from "./iptables-rules.ts";

/** The device through which the host reaches a port, and the addresses that the port can have behind it. */
export interface InnerEnd {
  readonly device: string;
  /** An address or a CIDR. */
  readonly address: string;
}

export interface PartialPacket extends InnerEnd {
  readonly protocol: string;
  readonly publishedPort: number;
  /** The port after DNAT. */
  readonly port: number;
  readonly stage: "first" | "later" | "reply";
}

/**
 * Whether a match applies, or else what that depends on: only on things that are the same on both paths of the routing
 * mesh ("client"), or possibly also on the packet's `InnerEnd` ("path").
 */
type MatchResult = boolean | "client" | "path";

/** The iptables extensions that ignore the `InnerEnd`, apart from the options that `evaluate` handles. */
const clientModules = new Set(
  "tcp udp sctp multiport conntrack state addrtype limit time mac length ttl policy pkttype statistic".split(" "),
);
/** The iptables extensions that match on the source address, unless an option says otherwise. */
const sourceModules = new Set(["recent", "connlimit", "hashlimit", "geoip", "set", "iprange"]);
/** The names of container bridges, on which no external client arrives. */
export const containerBridge = /^(docker(0|_gwbridge|\+)|br-[0-9a-f]{12})$/;
const protocolNames: Readonly<Record<string, string>> = { 6: "tcp", 17: "udp", 132: "sctp" };

export function matchResult(match: RuleMatch, packet: PartialPacket): MatchResult {
  const result = evaluate(match, packet);
  return typeof result === "boolean" ? result !== match.isNegated : result;
}

function evaluate({ module, option, value }: RuleMatch, packet: PartialPacket): MatchResult {
  const isReply = packet.stage === "reply";
  switch (option) {
    case "-p":
      return (protocolNames[value] ?? value) === packet.protocol;
    case "-i":
    case "-o":
      if (isReply === (option === "-i")) return namesDevice(value, packet.device);
      return containerBridge.test(value) ? false : "client";
    case "-s":
    case "-d":
      return isReply === (option === "-s") ? covers(value, packet.address) : "client";
    case "--ctreplsrc":
      return covers(value, packet.address);
    case "--sport":
    case "--sports":
      return isReply ? hasPort(value, packet.port) : "client";
    case "--dport":
    case "--dports":
      return isReply ? "client" : hasPort(value, packet.port);
    case "--ctorigdstport":
      return hasPort(value, packet.publishedPort);
    case "--ctdir":
      return isReply === (value === "REPLY");
    case "--state":
    case "--ctstate":
      return value
        .split(",")
        .some((state) => state === "DNAT" || state === (packet.stage === "first" ? "NEW" : "ESTABLISHED"));
    case "--rt-type":
      // ufw drops packets with a deprecated routing header, which ordinary connections do not have.
      return false;
    case "--mark":
      // The ingress veth sets its own bits of the fwmark, so a comparison without a mask depends on the path.
      return value.includes("/") ? "client" : "path";
  }
  if (sourceModules.has(module)) return isReply || /dst|dest|daddr/.test(option + value) ? "path" : "client";
  return module === "" || clientModules.has(module) ? "client" : "path";
}

/** Whether an interface pattern matches a device. The wildcard is `+` in iptables and `*` in nftables. */
export const namesDevice = (pattern: string, device: string): boolean =>
  /[+*]$/.test(pattern) ? device.startsWith(pattern.slice(0, -1)) : pattern === device;

export const hasPort = (list: string, port: number): boolean =>
  list.split(",").some((range) => {
    const [from, to = from] = range.split(":");
    return Number(from) <= port && port <= Number(to);
  });

export const parseSubnetOrIp = (text: string): Subnet | undefined =>
  parseCidr(text.includes("/") ? text : `${text}/${parseIp(text)?.family === 6 ? 128 : 32}`)?.subnet;

/** Whether `pattern` includes all of `address` or none of it; "path" if only a part, or if that is unknown. */
export function covers(pattern: string, address: string): boolean | "path" {
  const outer = parseSubnetOrIp(pattern);
  const inner = parseSubnetOrIp(address);
  if (!outer || !inner) return "path";
  return containsSubnet(outer, inner) || (overlaps(outer, inner) && "path");
}
