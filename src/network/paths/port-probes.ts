/**
 * This host's side of `base/net/port-probe.ts`. It receives on raw sockets, which get a packet after the firewall has
 * accepted it, whether the port belongs to a tunnel, to gossip or to no socket. It sends from a new port, so that a
 * stateful firewall does not take a probe for a reply.
 */

import { errnoOf, unavailable } from "../../base/errors.ts";
import {
  type PortProbeRequest,
  type ProbeChannel,
  portProbeMark,
  probeKey,
  WIREGUARD_PORT,
} from "../../base/net/port-probe.ts";
import { GOSSIP_PORT, probePort } from "../../base/net/tcp-probe.ts";
import * as libc from "../../kernel/libc.ts";
import { currentNetNs } from "../../kernel/netns.ts";
import { familyOf, sockaddr } from "../../kernel/sockets/inet.ts";
import { openSocketTap, type PacketTap, type TapFilter } from "../../kernel/sockets/packet-tap.ts";
import type { Core } from "../core.ts";

const IPPROTO_UDP = 17;
const IPPROTO_IPV6 = 41;
const IPPROTO_ESP = 50;
const IPV6_CHECKSUM = 7;
const UDP_CHECKSUM_OFFSET = 6;
/** The headers of UDP and ESP have the same length. */
const HEADER_BYTES = 8;
/** Longer than the slowest round. */
const LISTEN_MS = 30_000;
const MAX_RUNS = 64;
const MAX_PASSED = 256;

/** Classic BPF that accepts the packets with the mark. Only raw IPv4 sockets include the IP header. */
const markFilter = (family: 4 | 6): TapFilter => [
  family === 4 ? [0xb1, 0, 0, 0] : [0x01, 0, 0, 0], // x = the length of the IP header
  [0x40, 0, 0, HEADER_BYTES], // a = the word at x + 8
  [0x15, 0, 1, portProbeMark.readUInt32BE()],
  [0x06, 0, 0, 0xffff],
  [0x06, 0, 0, 0],
];

/** ESP gets an SPI that no host uses. A reply needs a raw socket, because WireGuard may have its source port. */
function rawHeader(channel: "esp" | "wireguard-reply", payload: Buffer): Buffer {
  if (channel === "esp") return Buffer.alloc(HEADER_BYTES, 0xff);
  const header = Buffer.alloc(HEADER_BYTES);
  header.writeUInt16BE(WIREGUARD_PORT, 0);
  header.writeUInt16BE(WIREGUARD_PORT, 2);
  header.writeUInt16BE(HEADER_BYTES + payload.length, 4);
  return header;
}

interface Run {
  readonly self: number;
  readonly passed: Set<string>;
  cancel: () => void;
}

export class PortProbes {
  readonly #core: Core;
  readonly #runs = new Map<string, Run>();
  #taps: PacketTap[] = [];

  constructor(core: Core) {
    this.#core = core;
  }

  /** Sends the probes, and returns those of the run that have passed so far. */
  exchange({ run: id, self, sends }: PortProbeRequest): string[] {
    const run = this.#runs.get(id) ?? this.#begin(id, self);
    run.cancel();
    run.cancel = this.#core.clock.after(LISTEN_MS, () => this.#end(id));
    for (const { to, channel, address } of sends) {
      const key = probeKey(self, to, channel);
      if (channel !== "gossip-tcp") this.#send(channel, address, `${id} ${key}\n`);
      else void probePort(address, GOSSIP_PORT).then((result) => result === "accepted" && run.passed.add(key));
    }
    this.#receive();
    return [...run.passed].slice(0, MAX_PASSED);
  }

  #begin(id: string, self: number): Run {
    if (this.#runs.size >= MAX_RUNS) throw unavailable("too many port probes are running");
    if (this.#taps.length === 0) this.#listen();
    const run = { self, passed: new Set<string>(), cancel: () => {} };
    this.#runs.set(id, run);
    return run;
  }

  #listen(): void {
    using ns = currentNetNs();
    for (const family of [4, 6] as const) {
      try {
        for (const protocol of [IPPROTO_UDP, IPPROTO_ESP])
          this.#taps.push(openSocketTap(ns, family, protocol, markFilter(family)));
      } catch (error) {
        if (errnoOf(error) !== "EAFNOSUPPORT") throw error;
      }
    }
  }

  #receive(): void {
    for (const { data: packet } of this.#taps.flatMap((tap) => tap.read())) {
      const text = packet.toString("latin1", packet.indexOf(portProbeMark) + portProbeMark.length);
      const [, id = "", from, to, channel = ""] = /^(\S+) (\d+) (\d+) ([a-z-]{1,16})\n/.exec(text) ?? [];
      const run = this.#runs.get(id);
      if (run?.self === Number(to)) run.passed.add(probeKey(Number(from), run.self, channel));
    }
  }

  /** A probe that cannot be sent counts as lost. */
  #send(channel: Exclude<ProbeChannel, "gossip-tcp">, address: string, text: string): void {
    const { cluster, log, namespaces } = this.#core;
    const port = { "gossip-udp": GOSSIP_PORT, vxlan: cluster?.dataPathPort ?? 0, wireguard: WIREGUARD_PORT };
    // Firewalls admit by source address, so it is that of the real traffic. WireGuard leaves it to the route.
    const source =
      channel === "gossip-udp" ? cluster?.bindAddress : !channel.startsWith("wireguard") && cluster?.dataPathAddress;
    const domain = familyOf(address) === 4 ? libc.AF_INET : libc.AF_INET6;
    const isRaw = channel === "esp" || channel === "wireguard-reply";
    let fd: number | undefined;
    try {
      fd = libc.socket(
        domain,
        (isRaw ? libc.SOCK_RAW : libc.SOCK_DGRAM) | libc.SOCK_NONBLOCK,
        channel === "esp" ? IPPROTO_ESP : IPPROTO_UDP,
      );
      if (source && namespaces.host.rtnl.addrs().some((own) => own.address === source))
        libc.bind(fd, sockaddr(source, 0));
      const packet = Buffer.concat([portProbeMark, Buffer.from(text)]);
      if (channel === "wireguard-reply" && domain === libc.AF_INET6)
        libc.setsockopt(fd, IPPROTO_IPV6, IPV6_CHECKSUM, UDP_CHECKSUM_OFFSET);
      if (isRaw) libc.sendto(fd, Buffer.concat([rawHeader(channel, packet), packet]), sockaddr(address, 0));
      else libc.sendto(fd, packet, sockaddr(address, port[channel]));
    } catch (error) {
      log.debug("failed to send a port probe", { channel, address, error });
    } finally {
      if (fd !== undefined) libc.close(fd);
    }
  }

  #end(id: string): void {
    this.#runs.get(id)?.cancel();
    this.#runs.delete(id);
    if (this.#runs.size === 0) for (const tap of this.#taps.splice(0)) tap[Symbol.dispose]();
  }

  close(): void {
    for (const id of [...this.#runs.keys()]) this.#end(id);
  }
}
