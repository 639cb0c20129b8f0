/**
 * IPsec (XFRM) states, which hold keys, and policies, which select the packets that a state must encrypt. Only what
 * overlay networks need is supported: ESP in transport mode with AES-GCM, and outbound policies for UDP.
 */
import { constants } from "node:os";
import { KernelError } from "../error.ts";
import { familyOf, fromBytes, toBytes } from "../sockets/inet.ts";
import * as libc from "../libc.ts";
import { attributes, MessageBuilder, type NetlinkMessage, NLM_F_CREATE, NLM_F_EXCL } from "../netlink/codec.ts";
import { NETLINK_XFRM, NetlinkSocket } from "../netlink/socket.ts";
import type { NetNs, Xfrm, XfrmPolicy, XfrmState } from "../types.ts";

const XFRM_MSG_NEWSA = 0x10;
const XFRM_MSG_DELSA = 0x11;
const XFRM_MSG_GETSA = 0x12;
const XFRM_MSG_NEWPOLICY = 0x13;
const XFRM_MSG_DELPOLICY = 0x14;
const XFRM_MSG_GETPOLICY = 0x15;
const XFRM_MSG_UPDPOLICY = 0x19;

const XFRMA_TMPL = 5;
const XFRMA_REPLAY_VAL = 10;
const XFRMA_ALG_AEAD = 18;

const IPPROTO_UDP = 17;
const IPPROTO_ESP = 50;
const POLICY_OUT = 1;
const ACTION_BLOCK = 1;
const ALGORITHM = "rfc4106(gcm(aes))";
const ICV_BITS = 64;
/** The bitmask of the multicast groups XFRMNLGRP_SA and XFRMNLGRP_POLICY. */
const GROUPS = (1 << 2) | (1 << 3);
const MSG_DONTWAIT = 0x40;

/** Offsets in the kernel's structures (linux/xfrm.h); the same on all 64-bit machines. */
const selector = { saddr: 16, dport: 32, sport: 36, family: 40, prefixes: 42, proto: 44, size: 56 } as const;
const usersa = { id: 56, saddr: 80, lifetime: 96, packets: 168, reqid: 208, family: 212, size: 224 } as const;
const userpolicy = { lifetime: 56, priority: 152, dir: 160, action: 161, size: 168 } as const;
const template = { family: 24, saddr: 28, reqid: 44, algorithms: 52, size: 64 } as const;

/** Opens a socket in `ns`, by default the thread's namespace. Throws EPROTONOSUPPORT if the kernel lacks IPsec. */
export function openXfrm(ns?: NetNs): Xfrm {
  return ns ? ns.run(() => new Socket()) : new Socket();
}

const kernelFamily = (address: string) => (familyOf(address) === 4 ? libc.AF_INET : libc.AF_INET6);

/** Writes a struct xfrm_lifetime_cfg without limits: infinite bytes and packets, and zero for the times. */
function writeUnlimitedLifetime(bytes: Buffer, at: number): void {
  for (let limit = 0; limit < 4; limit++) bytes.writeBigUInt64LE(0xffffffffffffffffn, at + limit * 8);
}

/** struct xfrm_id */
function writeId(bytes: Buffer, at: number, dst: string, spi: number): void {
  toBytes(dst).copy(bytes, at);
  bytes.writeUInt32BE(spi, at + 16);
  bytes.writeUInt8(IPPROTO_ESP, at + 20);
}

function stateMessage({ src, dst, spi, reqid, key }: Parameters<Xfrm["addState"]>[0]): MessageBuilder {
  const info = Buffer.alloc(usersa.size);
  // The selector is empty, so the state accepts any packet that a policy directs to it.
  info.writeUInt16LE(kernelFamily(dst), selector.family);
  writeId(info, usersa.id, dst, spi);
  toBytes(src).copy(info, usersa.saddr);
  writeUnlimitedLifetime(info, usersa.lifetime);
  info.writeUInt32LE(reqid, usersa.reqid);
  info.writeUInt16LE(kernelFamily(dst), usersa.family);
  const aead = Buffer.alloc(72 + key.length);
  aead.write(ALGORITHM, "latin1");
  aead.writeUInt32LE(key.length * 8, 64);
  aead.writeUInt32LE(ICV_BITS, 68);
  key.copy(aead, 72);
  return new MessageBuilder(info).attr(XFRMA_ALG_AEAD, aead);
}

function parseState({ type, body }: NetlinkMessage): XfrmState[] {
  if (type !== XFRM_MSG_NEWSA || body.length < usersa.size) return [];
  const attrs = attributes(body, usersa.size);
  const address = addressOf(body.readUInt16LE(usersa.family));
  const aead = attrs.get(XFRMA_ALG_AEAD);
  const ours = aead && aead.toString("latin1", 0, ALGORITHM.length + 1) === `${ALGORITHM}\0`;
  return [
    {
      src: address(body, usersa.saddr),
      dst: address(body, usersa.id),
      spi: body.readUInt32BE(usersa.id + 16),
      reqid: body.readUInt32LE(usersa.reqid),
      key: ours && aead.readUInt32LE(68) === ICV_BITS ? aead.subarray(72) : undefined,
      sent: attrs.get(XFRMA_REPLAY_VAL)?.readUInt32LE() ?? 0,
      packets: Number(body.readBigUInt64LE(usersa.packets)),
    },
  ];
}

const addressOf = (family: number) => (bytes: Buffer, at: number) =>
  fromBytes(bytes.subarray(at, at + (family === libc.AF_INET ? 4 : 16)));

function writeSelector(bytes: Buffer, { src, dst, port, sources }: XfrmPolicy): void {
  const bits = familyOf(src) === 4 ? 32 : 128;
  if (dst !== "any") toBytes(dst).copy(bytes);
  toBytes(src).copy(bytes, selector.saddr);
  bytes.writeUInt16BE(port, selector.dport);
  bytes.writeUInt16BE(0xffff, selector.dport + 2);
  bytes.writeUInt16BE(sources.value, selector.sport);
  bytes.writeUInt16BE(sources.mask, selector.sport + 2);
  bytes.writeUInt16LE(kernelFamily(src), selector.family);
  bytes.writeUInt8(dst === "any" ? 0 : bits, selector.prefixes);
  bytes.writeUInt8(bits, selector.prefixes + 1);
  bytes.writeUInt8(IPPROTO_UDP, selector.proto);
}

function policyMessage(policy: XfrmPolicy): MessageBuilder {
  const info = Buffer.alloc(userpolicy.size);
  writeSelector(info, policy);
  writeUnlimitedLifetime(info, userpolicy.lifetime);
  info.writeUInt32LE(policy.priority, userpolicy.priority);
  info.writeUInt8(POLICY_OUT, userpolicy.dir);
  const { src, dst, action } = policy;
  if (action === "block") {
    info.writeUInt8(ACTION_BLOCK, userpolicy.action);
    return new MessageBuilder(info);
  }
  if (dst === "any")
    throw new KernelError("EINVAL", "set IPsec policy", "a policy that encrypts needs a single destination");
  const tmpl = Buffer.alloc(template.size);
  writeId(tmpl, 0, dst, action.spi);
  tmpl.writeUInt16LE(kernelFamily(dst), template.family);
  toBytes(src).copy(tmpl, template.saddr);
  tmpl.writeUInt32LE(action.reqid, template.reqid);
  // Allow any algorithm; the state determines it.
  tmpl.fill(0xff, template.algorithms, template.size);
  return new MessageBuilder(info).attr(XFRMA_TMPL, tmpl);
}

function parsePolicy({ type, body }: NetlinkMessage): XfrmPolicy[] {
  if (type !== XFRM_MSG_NEWPOLICY || body.length < userpolicy.size) return [];
  const family = body.readUInt16LE(selector.family);
  const bits = family === libc.AF_INET ? 32 : 128;
  const toAll = body.readUInt8(selector.prefixes) === 0;
  const isSupported =
    body.readUInt8(userpolicy.dir) === POLICY_OUT &&
    body.readUInt8(selector.proto) === IPPROTO_UDP &&
    body.readUInt16BE(selector.dport + 2) === 0xffff &&
    (toAll || body.readUInt8(selector.prefixes) === bits) &&
    body.readUInt8(selector.prefixes + 1) === bits;
  if (!isSupported) return [];
  const address = addressOf(family);
  const tmpl = attributes(body, userpolicy.size).get(XFRMA_TMPL);
  const blocks = body.readUInt8(userpolicy.action) === ACTION_BLOCK;
  if (!blocks && tmpl?.length !== template.size) return [];
  return [
    {
      src: address(body, selector.saddr),
      dst: toAll ? "any" : address(body, 0),
      port: body.readUInt16BE(selector.dport),
      sources: { value: body.readUInt16BE(selector.sport), mask: body.readUInt16BE(selector.sport + 2) },
      priority: body.readUInt32LE(userpolicy.priority),
      action: blocks || !tmpl ? "block" : { spi: tmpl.readUInt32BE(16), reqid: tmpl.readUInt32LE(template.reqid) },
    },
  ];
}

function ignoring(codes: readonly string[], fn: () => void): void {
  try {
    fn();
  } catch (error) {
    if (!(error instanceof KernelError && codes.includes(error.code))) throw error;
  }
}

class Socket implements Xfrm {
  readonly #socket = new NetlinkSocket(NETLINK_XFRM);
  readonly #watch: number;

  constructor() {
    this.#watch = libc.socket(libc.AF_NETLINK, libc.SOCK_RAW, NETLINK_XFRM);
    libc.bind(this.#watch, libc.sockaddrNl(GROUPS), "bind netlink");
  }

  states(): XfrmState[] {
    // The kernel reads attributes from the start of a dump's body.
    const none = new MessageBuilder(Buffer.alloc(0));
    return this.#socket.dump("list IPsec states", XFRM_MSG_GETSA, none).flatMap(parseState);
  }

  addState(state: Parameters<Xfrm["addState"]>[0]): void {
    const operation = `add IPsec state ${state.src} > ${state.dst}`;
    this.#socket.request(operation, XFRM_MSG_NEWSA, NLM_F_CREATE | NLM_F_EXCL, stateMessage(state));
  }

  delState({ src, dst, spi }: Parameters<Xfrm["delState"]>[0]): void {
    const id = Buffer.alloc(24);
    toBytes(dst).copy(id);
    id.writeUInt32BE(spi, 16);
    id.writeUInt16LE(kernelFamily(dst), 20);
    id.writeUInt8(IPPROTO_ESP, 22);
    const operation = `delete IPsec state ${src} > ${dst}`;
    ignoring(["ESRCH"], () => this.#socket.request(operation, XFRM_MSG_DELSA, 0, new MessageBuilder(id)));
  }

  policies(): XfrmPolicy[] {
    const none = new MessageBuilder(Buffer.alloc(0));
    return this.#socket.dump("list IPsec policies", XFRM_MSG_GETPOLICY, none).flatMap(parsePolicy);
  }

  setPolicy(policy: XfrmPolicy): void {
    this.#socket.request(`set IPsec policy to ${policy.dst}`, XFRM_MSG_UPDPOLICY, 0, policyMessage(policy));
  }

  delPolicy(policy: XfrmPolicy): void {
    const id = Buffer.alloc(64);
    writeSelector(id, policy);
    id.writeUInt8(POLICY_OUT, 60);
    const operation = `delete IPsec policy to ${policy.dst}`;
    ignoring(["ENOENT"], () => this.#socket.request(operation, XFRM_MSG_DELPOLICY, 0, new MessageBuilder(id)));
  }

  touched(): boolean {
    const byte = Buffer.alloc(1);
    for (let touched = false; ; touched = true) {
      if (libc.rawStream.recv(this.#watch, byte, 1, MSG_DONTWAIT) >= 0) continue;
      const errno = libc.errno();
      if (errno === constants.errno.EAGAIN) return touched;
      // ENOBUFS means that notifications overflowed the socket's buffer, which also counts as a change.
      if (errno !== constants.errno.ENOBUFS) throw new KernelError(errno, "recv");
    }
  }

  [Symbol.dispose](): void {
    this.#socket[Symbol.dispose]();
    libc.close(this.#watch);
  }
}
