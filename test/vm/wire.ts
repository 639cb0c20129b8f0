/** Captures packets on the bridge between hosts, and searches them for plaintext. */
import assert from "node:assert/strict";
import { readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { ECHO_BYTES } from "../../src/network/paths/direction.ts";

/** A bridge, and a way to run shell commands in its namespace. */
export interface Switch {
  readonly dir: string;
  readonly device: string;
  run(line: string): Promise<{ out: string }>;
}

export interface Found {
  readonly packets: number;
  readonly esp: number;
  /** WireGuard data packets. */
  readonly wireguard: number;
  /** VXLAN that is not encrypted. */
  readonly clear: number;
  /** Packets with the marker in them. */
  readonly marked: number;
}

const IPPROTO_UDP = 17;
const IPPROTO_ESP = 50;
/** In immediate mode, each packet takes the room of the largest possible one. */
const BUFFER_KIB = 65_536;

export class Wire {
  readonly #switch: Switch;
  readonly #marker: Buffer;
  #captures = 0;

  /** `marker` is the containers' payload, which must never be readable on the link. */
  constructor(at: Switch, marker: Buffer) {
    this.#switch = at;
    this.#marker = marker;
  }

  /** Captures the bridge's traffic until `count` is called. */
  async capture(): Promise<{ count(): Promise<Found> } & AsyncDisposable> {
    const file = join(this.#switch.dir, `capture${this.#captures++}`);
    // Without immediate mode, the kernel holds packets back for a second, and the last ones are lost when tcpdump is stopped.
    const tcpdump = `tcpdump -i ${this.#switch.device} --immediate-mode -B ${BUFFER_KIB} -U -w ${file}`;
    await this.#switch.run(`${tcpdump} >/dev/null 2>&1 & echo $! >${file}.pid`);
    for (;;) {
      const { out } = await this.#switch.run(`test -s ${file} && echo there; sleep 0.1`);
      if (out.includes("there")) break;
    }
    let ended = false;
    const end = async () => {
      if (ended) return;
      ended = true;
      await this.#switch.run(
        `sleep 0.5; kill $(cat ${file}.pid); while [ -d /proc/$(cat ${file}.pid) ]; do sleep 0.1; done`,
      );
    };
    return {
      count: async () => {
        await end();
        return search(readFileSync(file), this.#marker);
      },
      [Symbol.asyncDispose]: async () => {
        await end();
        rmSync(file, { force: true });
      },
    };
  }
}

/** From the outer UDP header: UDP 8, VXLAN 8, Ethernet 14. */
const INNER_IP = 30;

/** The data path check also probes networks that are not encrypted, such as ingress. Its ICMP echoes carry only zeros. */
const isPathProbe = (packet: Buffer): boolean =>
  packet.length === ECHO_BYTES && packet[9] === 1 && packet.subarray(28).every((byte) => byte === 0);

/** Walks a pcap file of Ethernet frames. */
export function search(pcap: Buffer, marker: Buffer): Found {
  let [packets, esp, wireguard, clear, marked] = [0, 0, 0, 0, 0];
  for (let at = 24; at + 16 <= pcap.length;) {
    const length = pcap.readUInt32LE(at + 8);
    const frame = pcap.subarray(at + 16, at + 16 + length);
    at += 16 + length;
    packets++;
    if (frame.includes(marker)) marked++;
    const type = frame.readUInt16BE(12);
    const protocol = type === 0x0800 ? frame[23] : type === 0x86dd ? frame[20] : undefined;
    if (protocol === IPPROTO_ESP) esp++;
    const udp = type === 0x0800 ? 34 : 54;
    if (protocol !== IPPROTO_UDP || frame.length < udp + 12) continue;
    // The first word of the payload holds WireGuard's message type or the VXLAN flags.
    const first = frame.readUInt32BE(udp + 8);
    if (first === 0x04000000) wireguard++;
    if (first === 0x08000000 && !isPathProbe(frame.subarray(udp + INNER_IP))) clear++;
  }
  return { packets, esp, wireguard, clear, marked };
}

/**
 * Asserts that there is no plaintext, and that each of these protocols was seen, which proves that the capture worked.
 */
export function assertEncrypted(what: string, found: Found, ways: readonly ("esp" | "wireguard")[] = ["esp"]): void {
  const { packets, esp, wireguard, clear, marked } = found;
  const encrypted = `${esp} of ESP, ${wireguard} of WireGuard`;
  console.log(`${what}: ${packets} packets on the wire, ${encrypted}, ${clear} of plain VXLAN, marker in ${marked}`);
  for (const way of ways) assert.ok(found[way] > 1, way);
  assert.deepEqual({ clear, marked }, { clear: 0, marked: 0 });
}
