/** Builds Ethernet frames and sends them from a container's device, as a program with CAP_NET_RAW can. */
import assert from "node:assert/strict";
import * as libc from "../../../src/kernel/libc.ts";
import { openRtnl } from "../../../src/kernel/rtnl.ts";
import { macToBytes, toBytes } from "../../../src/kernel/sockets/inet.ts";
import type { Box } from "./world.ts";

const AF_PACKET = 17;
export const BROADCAST = "ff:ff:ff:ff:ff:ff";

export interface Address {
  readonly mac: string;
  readonly ipv4: string;
}

const words = (...values: number[]) => Buffer.from(values.flatMap((value) => [value >> 8, value & 0xff]));
export const ethernet = (from: string, to: string, ...rest: Buffer[]) =>
  Buffer.concat([macToBytes(to), macToBytes(from), ...rest]);

export function udpFrame(from: Address, to: Address, port: number, text: string, { vlan = false } = {}): Buffer {
  const header = Buffer.concat([
    words(0x4500, 28 + text.length, 0, 0, 0x4011, 0),
    toBytes(from.ipv4),
    toBytes(to.ipv4),
  ]);
  let sum = 0;
  for (let at = 0; at < header.length; at += 2) sum += header.readUInt16BE(at);
  header.writeUInt16BE(0xffff - (sum % 0xffff), 10);
  const udp = words(40_000, port, 8 + text.length, 0);
  return ethernet(from.mac, to.mac, words(...(vlan ? [0x8100, 0] : []), 0x0800), header, udp, Buffer.from(text));
}

/** A gratuitous ARP request, which overrides the receivers' entries. */
export const arpFrame = ({ mac, ipv4 }: Address): Buffer =>
  ethernet(
    mac,
    BROADCAST,
    words(0x0806, 1, 0x0800, 0x0604, 1),
    macToBytes(mac),
    toBytes(ipv4),
    Buffer.alloc(6),
    toBytes(ipv4),
  );

export const vxlanPacket = (vni: number, frame: Buffer): Buffer =>
  Buffer.concat([words(0x0800, 0, vni >> 8, (vni & 0xff) << 8), frame]);

export const lldpFrame = (from: string): Buffer => ethernet(from, "01:80:c2:00:00:0e", words(0x88cc), Buffer.alloc(46));

export function linkOf(box: Box, mac: string) {
  using rtnl = openRtnl(box.ns);
  const link = rtnl.links().find((one) => one.mac === mac);
  assert.ok(link);
  return link;
}

/** `device` is the MAC of the device that sends it. */
export function sendFrame(box: Box, device: string, frame: Buffer): void {
  const fd = box.ns.run(() => libc.socket(AF_PACKET, libc.SOCK_RAW, 0));
  try {
    const address = Buffer.alloc(20);
    address.writeUInt16LE(AF_PACKET, 0);
    address.writeUInt32LE(linkOf(box, device).index, 4);
    libc.bind(fd, address);
    libc.send(fd, frame);
  } finally {
    libc.close(fd);
  }
}
