/**
 * Configures a WireGuard device's key, port and peers over generic netlink. The device itself is created like any other
 * link (`kernel/rtnl.ts`).
 */
import { KernelError } from "../error.ts";
import { fromBytes, sockaddr, toBytes } from "../sockets/inet.ts";
import * as libc from "../libc.ts";
import { attributeList, attributes, MessageBuilder, textAttribute, u16, u16Of } from "../netlink/codec.ts";
import { NETLINK_GENERIC, NetlinkSocket } from "../netlink/socket.ts";
import type { NetNs, Wireguard, WireguardDevice, WireguardPeer } from "../types.ts";

const GENL_ID_CTRL = 16;
const CTRL_CMD_GETFAMILY = 3;
const CTRL_ATTR_FAMILY_ID = 1;
const CTRL_ATTR_FAMILY_NAME = 2;

const WG_CMD_GET_DEVICE = 0;
const WG_CMD_SET_DEVICE = 1;

/** Attribute types from linux/wireguard.h. */
const ofDevice = { name: 2, privateKey: 3, publicKey: 4, port: 6, peers: 8 } as const;
const ofPeer = { publicKey: 1, flags: 3, endpoint: 4, keepalive: 5, handshake: 6, rx: 7, tx: 8, addresses: 9 } as const;
const ofAddress = { family: 1, address: 2, prefix: 3 } as const;
const REMOVE_PEER = 1;
const REPLACE_ADDRESSES = 2;

/** Peers are sent in batches, because the length field of the attribute that holds them has 16 bits. */
const PEERS_PER_MESSAGE = 200;

/** Opens a socket in `ns`, by default the thread's namespace. Throws ENOENT if the kernel lacks WireGuard. */
export function openWireguard(ns?: NetNs): Wireguard {
  return ns ? ns.run(() => new Socket()) : new Socket();
}

const command = (cmd: number): MessageBuilder => new MessageBuilder(Buffer.from([cmd, 1, 0, 0]), 1 << 15);

function parseEndpoint(bytes: Buffer | undefined): WireguardPeer["endpoint"] {
  if (!bytes || bytes.length < 16) return undefined;
  const four = bytes.readUInt16LE() === libc.AF_INET;
  if (!four && bytes.length < 28) return undefined;
  return { address: fromBytes(four ? bytes.subarray(4, 8) : bytes.subarray(8, 24)), port: bytes.readUInt16BE(2) };
}

const none = Buffer.alloc(0);

function parsePeer([, value]: readonly [number, Buffer]): WireguardPeer[] {
  const attrs = attributes(value);
  const publicKey = attrs.get(ofPeer.publicKey);
  if (!publicKey) return [];
  const number = (type: number) => Number(attrs.get(type)?.readBigUInt64LE() ?? 0);
  return [
    {
      publicKey: publicKey.toString("base64"),
      endpoint: parseEndpoint(attrs.get(ofPeer.endpoint)),
      keepalive: u16Of(attrs, ofPeer.keepalive) ?? 0,
      addresses: attributeList(attrs.get(ofPeer.addresses) ?? none).flatMap(([, allowedIp]) => {
        const parts = attributes(allowedIp);
        const address = parts.get(ofAddress.address);
        const prefix = parts.get(ofAddress.prefix)?.readUInt8();
        if (!address) return [];
        return prefix === address.length * 8 ? fromBytes(address) : `${fromBytes(address)}/${prefix}`;
      }),
      handshake: number(ofPeer.handshake),
      received: number(ofPeer.rx),
      sent: number(ofPeer.tx),
    },
  ];
}

/** Merges peers that were split across messages. A continuation has the same key and the remaining addresses. */
function mergePeers(parts: readonly WireguardPeer[]): WireguardPeer[] {
  const peers = new Map<string, WireguardPeer>();
  for (const part of parts) {
    const begun = peers.get(part.publicKey);
    peers.set(part.publicKey, begun ? { ...begun, addresses: [...begun.addresses, ...part.addresses] } : part);
  }
  return [...peers.values()];
}

class Socket implements Wireguard {
  readonly #socket = new NetlinkSocket(NETLINK_GENERIC);
  readonly #family: number;

  constructor() {
    try {
      const request = command(CTRL_CMD_GETFAMILY).text(CTRL_ATTR_FAMILY_NAME, "wireguard");
      const [response] = this.#socket.request("find WireGuard", GENL_ID_CTRL, 0, request);
      const family = response && u16Of(attributes(response.body, 4), CTRL_ATTR_FAMILY_ID);
      if (family === undefined) throw new KernelError("ENOENT", "find WireGuard");
      this.#family = family;
    } catch (error) {
      this[Symbol.dispose]();
      throw error;
    }
  }

  device(name: string): WireguardDevice | undefined {
    const request = command(WG_CMD_GET_DEVICE).text(ofDevice.name, name);
    try {
      // A device with many peers spans several messages.
      const parts = this.#socket
        .dump(`read WireGuard device ${name}`, this.#family, request)
        .map(({ body }) => attributes(body, 4));
      const [first] = parts;
      const key = first?.get(ofDevice.privateKey);
      const publicKey = first?.get(ofDevice.publicKey);
      if (!first || textAttribute(first, ofDevice.name) !== name) return undefined;
      return {
        ...(key && publicKey && { key: { private: Buffer.from(key), public: publicKey.toString("base64") } }),
        port: u16Of(first, ofDevice.port) ?? 0,
        peers: mergePeers(parts.flatMap((part) => attributeList(part.get(ofDevice.peers) ?? none).flatMap(parsePeer))),
      };
    } catch (error) {
      if (error instanceof KernelError && error.code === "ENODEV") return undefined;
      throw error;
    }
  }

  configure(name: string, { privateKey, port }: Parameters<Wireguard["configure"]>[1]): void {
    this.#set(name, (message) => message.attr(ofDevice.privateKey, privateKey).u16(ofDevice.port, port));
  }

  setPeers(name: string, peers: Parameters<Wireguard["setPeers"]>[1]): void {
    this.#each(name, peers, (message, { publicKey, endpoint, keepalive, addresses }) => {
      message.attr(ofPeer.publicKey, Buffer.from(publicKey, "base64")).u32(ofPeer.flags, REPLACE_ADDRESSES);
      if (endpoint) message.attr(ofPeer.endpoint, sockaddr(endpoint.address, endpoint.port));
      message.u16(ofPeer.keepalive, keepalive).nest(ofPeer.addresses, (list) => {
        for (const cidr of addresses) {
          const [address = "", prefix] = cidr.split("/");
          const bytes = toBytes(address);
          list.nest(0, (allowedIp) =>
            allowedIp
              .attr(ofAddress.family, u16(bytes.length === 4 ? libc.AF_INET : libc.AF_INET6))
              .attr(ofAddress.address, bytes)
              .u8(ofAddress.prefix, Number(prefix ?? bytes.length * 8)),
          );
        }
      });
    });
  }

  delPeers(name: string, publicKeys: readonly string[]): void {
    this.#each(name, publicKeys, (message, key) =>
      message.attr(ofPeer.publicKey, Buffer.from(key, "base64")).u32(ofPeer.flags, REMOVE_PEER),
    );
  }

  #each<T>(name: string, items: readonly T[], write: (message: MessageBuilder, item: T) => void): void {
    for (let at = 0; at < items.length; at += PEERS_PER_MESSAGE) {
      this.#set(name, (message) =>
        message.nest(ofDevice.peers, (list) => {
          for (const item of items.slice(at, at + PEERS_PER_MESSAGE))
            list.nest(0, (peerMessage) => write(peerMessage, item));
        }),
      );
    }
  }

  #set(name: string, write: (message: MessageBuilder) => void): void {
    const message = command(WG_CMD_SET_DEVICE).text(ofDevice.name, name);
    write(message);
    this.#socket.request(`set WireGuard device ${name}`, this.#family, 0, message);
  }

  [Symbol.dispose](): void {
    this.#socket[Symbol.dispose]();
  }
}
