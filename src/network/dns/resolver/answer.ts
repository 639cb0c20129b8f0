/** Computes the response to a DNS query from its bytes and the known names. Pure. */
import { encode as encodePacket, type Packet, type Answer as PacketAnswer } from "dns-packet";
import { memoize } from "../../../base/collections/memo.ts";
import { contains, parseCidr, parseIp } from "../../../base/net/address.ts";
import { fromBytes, toBytes } from "../../../kernel/sockets/inet.ts";
import { lookup, owningStack, srvOf } from "./lookup.ts";
import type { DnsAnswer, AnswerOptions, NameRecord, NameView } from "./types.ts";
import * as wire from "./wire.ts";

const DEFAULT_TTL = 5;
/** The length prefix of a TCP message is two bytes. */
const LARGEST_TCP = 65535;

export function resolveQuery(query: Buffer, view: NameView, options: AnswerOptions = {}): DnsAnswer {
  const parsed = wire.parseQuery(query);
  if (parsed.kind === "noise") return { kind: "drop" };
  if (parsed.kind === "bad") return { kind: "reply", message: wire.codeReply(query, parsed.rcode) };
  const { question } = parsed;
  if (!question.internet || question.name === "") return { kind: "forward" };
  const limit = options.transport === "tcp" ? LARGEST_TCP : question.udpSize;
  const ttl = options.ttl ?? DEFAULT_TTL;
  const send = (records: readonly Buffer[]): DnsAnswer => ({
    kind: "reply",
    message: wire.reply(query, question, records, ttl, limit),
  });

  const unknown = (): DnsAnswer => ({ kind: "reply", message: wire.codeReply(query, wire.NXDOMAIN) });

  const address = addressOfReverseName(question.name);
  if (address !== undefined) {
    const name = reverse(address, view);
    if (name !== undefined) return send(question.type === wire.PTR ? [wire.record(wire.PTR, nameBytes(name))] : []);
    return isOnOverlay(address, view) ? unknown() : { kind: "forward" };
  }
  if (question.type === wire.PTR) return { kind: "forward" };
  if (question.type === wire.SRV) {
    const reply = srvReply(query, question, view, ttl, limit, options.random ?? Math.random);
    if (reply) return { kind: "reply", message: reply };
  }
  const found = lookup(question.name, question.type, view);
  if (found) return send(shuffle(recordsOf(found, question.type), options.random ?? Math.random));
  // A service of the own stack that is down.
  if (owningStack(question.name, view)) return unknown();
  // With `ndots` set, single labels must go through the search list before they are sent upstream.
  const single = !question.name.includes(".");
  if (single && (options.ndots ?? 0) > 0 && (question.type === wire.A || question.type === wire.AAAA)) return send([]);
  return { kind: "forward" };
}

interface Encoded {
  readonly a: readonly Buffer[];
  readonly aaaa: readonly Buffer[];
}

/** Records are immutable, so they are encoded once. */
const encoded = memoize(
  (record: NameRecord): Encoded => ({
    a: record.ipv4.map((address) => wire.record(wire.A, toBytes(address))),
    aaaa: record.ipv6.map((address) => wire.record(wire.AAAA, toBytes(address))),
  }),
);

/**
 * Returns the encoded address records for a query type. Other types get none (NODATA): the name exists, so the query is
 * not forwarded.
 */
function recordsOf(record: NameRecord, type: number): readonly Buffer[] {
  switch (type) {
    case wire.A:
      return encoded(record).a;
    case wire.AAAA:
      return encoded(record).aaaa;
    case wire.ANY:
      return [...encoded(record).a, ...encoded(record).aaaa];
    default:
      return [];
  }
}

function shuffle<T>(items: readonly T[], random: () => number): readonly T[] {
  if (items.length < 2) return items;
  const result = [...items];
  for (let i = result.length - 1; i > 0; i--) {
    const j = Math.floor(random() * (i + 1));
    const swap = result[i] as T;
    result[i] = result[j] as T;
    result[j] = swap;
  }
  return result;
}

function isOnOverlay(address: string, view: NameView): boolean {
  const ip = parseIp(address);
  const subnets = (view.subnets?.() ?? []).flatMap((cidr) => parseCidr(cidr)?.subnet ?? []);
  return ip !== undefined && subnets.some((subnet) => contains(subnet, ip));
}

function reverse(address: string, view: NameView): string | undefined {
  for (const network of view.networks()) {
    const found = network.reverse(address);
    if (found !== undefined) return found;
  }
  return undefined;
}

/** Parses the address from a reverse lookup name. */
export function addressOfReverseName(name: string): string | undefined {
  if (name.endsWith(".in-addr.arpa")) {
    const parts = name.slice(0, -".in-addr.arpa".length).split(".").reverse();
    const valid = parts.length === 4 && parts.every((part) => /^\d{1,3}$/.test(part) && Number(part) < 256);
    return valid ? parts.map(Number).join(".") : undefined;
  }
  if (name.endsWith(".ip6.arpa")) {
    const digits = name.slice(0, -".ip6.arpa".length).split(".").reverse();
    if (digits.length !== 32 || !digits.every((digit) => /^[0-9a-f]$/.test(digit))) return undefined;
    return fromBytes(Buffer.from(digits.join(""), "hex"));
  }
  return undefined;
}

/** Encodes a name in wire format. Labels over the DNS limit are truncated, because they would corrupt the message. */
function nameBytes(name: string): Buffer {
  const labels = name.split(".").filter((label) => label !== "");
  const parts = labels.map((label) => {
    const bytes = Buffer.from(label, "latin1").subarray(0, 63);
    return Buffer.concat([Buffer.from([bytes.length]), bytes]);
  });
  return Buffer.concat([...parts, Buffer.from([0])]);
}

/**
 * Builds the response to an SRV query. The targets' addresses go along as additional records, to save a second query.
 */
function srvReply(
  query: Buffer,
  question: wire.Question,
  view: NameView,
  ttl: number,
  limit: number,
  random: () => number,
) {
  const known = srvOf(question.name, view);
  if (!known) return undefined;
  const targets = shuffle(known, random);
  const name = question.name;
  const additionals: PacketAnswer[] = [];
  for (const { target } of targets) {
    const record = lookup(target.toLowerCase(), wire.A, view);
    for (const data of record?.ipv4 ?? []) additionals.push({ type: "A", name: target, ttl, data });
    for (const data of record?.ipv6 ?? []) additionals.push({ type: "AAAA", name: target, ttl, data });
  }
  const packet: Packet = {
    type: "response",
    id: query.readUInt16BE(0),
    flags: (query.readUInt16BE(2) & 0x0100) | 0x0080,
    questions: [{ type: "SRV", name }],
    answers: targets.map(({ target, port }) => ({
      type: "SRV",
      name,
      ttl,
      data: { target, port, priority: 0, weight: 0 },
    })),
    additionals,
  };
  const full = encodePacket(packet);
  if (full.length <= limit) return full;
  const bare = encodePacket({ ...packet, additionals: [] });
  if (bare.length <= limit) return bare;
  return encodePacket({ ...packet, flags: (packet.flags ?? 0) | 0x0200, answers: [], additionals: [] });
}
