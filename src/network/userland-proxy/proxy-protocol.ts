/** Encodes the PROXY protocol v2 header (HAProxy's proxy-protocol.txt, section 2.2). */
import { familyOf, toBytes } from "../../kernel/sockets/inet.ts";
import type { ProxyEndpoint } from "./types.ts";

const signature = Buffer.from("\r\n\r\n\0\r\nQUIT\n", "latin1");
/** Version 2, command PROXY. */
const PROXY = 0x21;
const tcpOver = { 4: 0x11, 6: 0x21 } as const;

/** Builds the header for a TCP connection. Both endpoints must be in the same address family. */
export function proxyHeader(from: ProxyEndpoint, to: ProxyEndpoint): Buffer {
  const addresses = Buffer.concat([toBytes(from.address), toBytes(to.address)]);
  const head = Buffer.from([PROXY, tcpOver[familyOf(to.address)], 0, addresses.length + 4]);
  const ports = Buffer.alloc(4);
  ports.writeUInt16BE(from.port, 0);
  ports.writeUInt16BE(to.port, 2);
  return Buffer.concat([signature, head, addresses, ports]);
}
