/** Finds the devices that are attached to the same link (broadcast domain) as another device of their namespace. */
import { randomBytes } from "node:crypto";
import { type Clock, sleep } from "../../base/time/clock.ts";
import type { Link, NetNs } from "../types.ts";
import { toBytes } from "./inet.ts";
import { broadcastFrame, matchAll, openDeviceTap } from "./packet-tap.ts";

const ETH_P_ARP = 0x0806;
/** The start of a request for an IPv4 address on Ethernet. */
const ARP_REQUEST = Buffer.from("0001080006040001", "hex");
const TARGET_MAC_AT = 18;
/** The pseudo-offset at which classic BPF loads a packet's type. A frame of a foreign VLAN has another type. */
const PACKET_TYPE_AT = -0x1000 + 4;
const PACKET_BROADCAST = 1;
const SENDS = 2;
const WAIT_MS = 20;

/**
 * Broadcasts from `link`, which has the IPv4 `address`, and returns the indexes of the other devices on which that
 * arrives. The frame is a gratuitous ARP, which switches pass. Its unused target MAC is random, so that no machine on
 * another link can imitate it.
 */
export async function devicesHearing(ns: NetNs, link: Link, address: string, clock: Clock): Promise<number[]> {
  const token = randomBytes(6);
  const mac = Buffer.from(link.mac.replaceAll(":", ""), "hex");
  const request = Buffer.concat([ARP_REQUEST, mac, toBytes(address), token, toBytes(address)]);
  const filter = matchAll([
    { offset: PACKET_TYPE_AT, size: 4, value: PACKET_BROADCAST },
    { offset: TARGET_MAC_AT, size: 2, value: token.readUInt16BE() },
    { offset: TARGET_MAC_AT + 2, size: 4, value: token.readUInt32BE(2) },
  ]);
  using tap = openDeviceTap(ns, filter, ETH_P_ARP);
  for (let sent = 0; sent < SENDS; sent++) {
    broadcastFrame(ns, link.index, ETH_P_ARP, request);
    await sleep(clock, WAIT_MS);
  }
  return tap.read().flatMap((packet) => (packet.link === link.index ? [] : packet.link));
}

/** Identifies the port through which a device is attached. A macvlan device shares its parent's, but not its broadcasts. */
export const attachmentOf = ({ kind, index, peer, isPeerElsewhere }: Link): number =>
  kind === "macvlan" && !isPeerElsewhere ? peer : index;
