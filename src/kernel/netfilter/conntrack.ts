/**
 * The conntrack table, over ctnetlink. Changing a service's backends does not move established connections: they follow
 * their conntrack entry until it is deleted.
 */
import { closeSync, openSync, readSync } from "node:fs";
import { Mutex } from "../../base/async.ts";
import { createYielder } from "../../base/yield.ts";
import { KernelError } from "../error.ts";
import { fromBytes, toBytes } from "../sockets/inet.ts";
import { AF_INET, AF_INET6 } from "../libc.ts";
import { type NetlinkAttributes, attributes, MessageBuilder, type NetlinkMessage, nested } from "../netlink/codec.ts";
import { NETLINK_NETFILTER, NetlinkSocket } from "../netlink/socket.ts";
import type { Conntrack, ConntrackFilter, ConntrackFlow, NetNs, ConntrackDrops } from "../types.ts";

const CTNETLINK = 1 << 8;
const CT_GET = CTNETLINK | 1;
const CT_DELETE = CTNETLINK | 2;
const CT_GET_STATS_CPU = CTNETLINK | 4;
const CT_GET_STATS = CTNETLINK | 5;

const CTA_TUPLE_ORIG = 1;
const CTA_TUPLE_REPLY = 2;
const CTA_MARK = 8;
const CTA_ID = 12;
const CTA_ZONE = 18;
const CTA_FILTER = 25;
const CTA_FILTER_ORIG_FLAGS = 1;
const CTA_FILTER_REPLY_FLAGS = 2;
const FILTER_IP_SRC = 1;
const FILTER_IP_DST = 2;
const FILTER_PROTO_NUM = 1 << 3;
const FILTER_PROTO_DST_PORT = 1 << 5;
const CTA_TUPLE_IP = 1;
const CTA_TUPLE_PROTO = 2;
const CTA_IP_V4_SRC = 1;
const CTA_IP_V4_DST = 2;
const CTA_IP_V6_SRC = 3;
const CTA_IP_V6_DST = 4;
const CTA_PROTO_NUM = 1;
const CTA_PROTO_SRC_PORT = 2;
const CTA_PROTO_DST_PORT = 3;
const CTA_STATUS = 3;
const IPS_SEEN_REPLY = 1 << 1;
const CTA_PROTOINFO = 4;
const CTA_PROTOINFO_TCP = 1;
const CTA_PROTOINFO_TCP_STATE = 1;
/** LAST_ACK, TIME_WAIT and CLOSE of enum tcp_conntrack. */
const CLOSED_TCP_STATES = [6, 7, 8];
const CTA_STATS_GLOBAL_ENTRIES = 1;
const CTA_STATS_DROP = 10;
const CTA_STATS_EARLY_DROP = 11;

/** Deletions per system call. Their acknowledgements must fit into the socket's buffer. */
const BATCH = 100;

/**
 * Serializes dumps, so that pool threads remain for file I/O. A dump walks the hash table that all namespaces share,
 * which takes 10 ms even when it is empty.
 */
const dumps = new Mutex();

/** struct nfgenmsg */
const header = (family: number) => Buffer.from([family, 0, 0, 0]);

/** Opens the conntrack table of `ns`, by default the thread's namespace. */
export function openConntrack(ns?: NetNs): Conntrack {
  const open = () => new Table(new NetlinkSocket(NETLINK_NETFILTER), openCount());
  return ns ? ns.run(open) : open();
}

/**
 * Opens the sysctl with the entry count, because a netlink query would wait for any running dump. Returns undefined if
 * the module is not loaded.
 */
function openCount(): number | undefined {
  try {
    return openSync("/proc/sys/net/netfilter/nf_conntrack_count", "r");
  } catch {
    return undefined;
  }
}

class Table implements Conntrack {
  #socket: NetlinkSocket;
  #count: number | undefined;

  constructor(socket: NetlinkSocket, count: number | undefined) {
    this.#socket = socket;
    this.#count = count;
  }

  async flush(filter: ConntrackFilter): Promise<number> {
    return (await this.take(filter)).length;
  }

  async list(filter: ConntrackFilter): Promise<ConntrackFlow[]> {
    if (this.count() === 0) return [];
    const found = await dumps.run(() => this.#search(filter.family === 4 ? AF_INET : AF_INET6, filter));
    return found.map(entryOf).map(flowOf);
  }

  async take(filter: ConntrackFilter): Promise<ConntrackFlow[]> {
    if (this.count() === 0) return [];
    const family = filter.family === 4 ? AF_INET : AF_INET6;
    const found = await dumps.run(() => this.#search(family, filter));
    const maybeYield = createYielder();
    const deleted: ConntrackFlow[] = [];
    for (let at = 0; at < found.length; at += BATCH) {
      await maybeYield();
      const batch = found.slice(at, at + BATCH).map(entryOf);
      const errors = this.#socket.batch(
        "delete connections",
        batch.map((entry) => ({ type: CT_DELETE, flags: 0, builder: deletion(family, entry) })),
      );
      for (const [index, error] of errors.entries()) {
        const entry = batch[index];
        if (!error && entry) deleted.push(flowOf(entry));
        // ENOENT: the entry has expired since the dump.
        else if (error && error.code !== "ENOENT") throw error;
      }
    }
    return deleted;
  }

  /**
   * Dumps the entries that match the filter. Kernels before 5.8 ignore or reject the filter, so the results are always
   * matched again here.
   */
  async #search(family: number, filter: ConntrackFilter): Promise<NetlinkMessage[]> {
    const matches = matcher(filter);
    const search = (request: MessageBuilder) =>
      this.#socket.search("list connections", CT_GET, request, (message) => matches(entryOf(message)));
    try {
      return await search(filtered(family, filter));
    } catch (error) {
      if (!(error instanceof KernelError) || !["EINVAL", "EOPNOTSUPP"].includes(error.code)) throw error;
      return await search(new MessageBuilder(header(family)));
    }
  }

  count(): number {
    if (this.#count !== undefined) {
      const text = Buffer.alloc(16);
      return Number(text.toString("latin1", 0, readSync(this.#count, text, 0, text.length, 0)));
    }
    const [message] = this.#socket.request("count connections", CT_GET_STATS, 0, new MessageBuilder(header(0)));
    return (message && attributes(message.body, 4).get(CTA_STATS_GLOBAL_ENTRIES)?.readUInt32BE()) ?? 0;
  }

  losses(): ConntrackDrops {
    const cpus = this.#socket
      .dump("connection statistics", CT_GET_STATS_CPU, new MessageBuilder(header(0)))
      .map(({ body }) => attributes(body, 4));
    const sum = (what: number) => cpus.reduce((all, cpu) => all + (cpu.get(what)?.readUInt32BE() ?? 0), 0);
    return { refused: sum(CTA_STATS_DROP), displaced: sum(CTA_STATS_EARLY_DROP) };
  }

  [Symbol.dispose](): void {
    if (this.#count !== undefined) closeSync(this.#count);
    this.#count = undefined;
    this.#socket[Symbol.dispose]();
  }
}

const entryOf = ({ body }: NetlinkMessage): NetlinkAttributes => attributes(body, 4);

function flowOf(entry: NetlinkAttributes): ConntrackFlow {
  const orig = nested(entry, CTA_TUPLE_ORIG);
  const ip = nested(orig, CTA_TUPLE_IP);
  const proto = nested(orig, CTA_TUPLE_PROTO);
  const tcp = nested(nested(entry, CTA_PROTOINFO), CTA_PROTOINFO_TCP);
  const address = (v4: number, v6: number) => {
    const bytes = ip.get(v4) ?? ip.get(v6);
    return bytes ? fromBytes(bytes) : "";
  };
  return {
    protocol: proto.get(CTA_PROTO_NUM)?.readUInt8() ?? 0,
    src: address(CTA_IP_V4_SRC, CTA_IP_V6_SRC),
    dst: address(CTA_IP_V4_DST, CTA_IP_V6_DST),
    srcPort: proto.get(CTA_PROTO_SRC_PORT)?.readUInt16BE() ?? 0,
    dstPort: proto.get(CTA_PROTO_DST_PORT)?.readUInt16BE() ?? 0,
    replied: ((entry.get(CTA_STATUS)?.readUInt32BE() ?? 0) & IPS_SEEN_REPLY) !== 0,
    closed: CLOSED_TCP_STATES.includes(tcp.get(CTA_PROTOINFO_TCP_STATE)?.readUInt8() ?? 0),
  };
}

/**
 * Deletes by the reply tuple, which spares a client that has reused its port since the dump and reached another
 * backend. The ID cannot distinguish the two: it is a hash of the original tuple and the entry's memory address, which
 * the new entry often reuses.
 */
function deletion(family: number, entry: NetlinkAttributes): MessageBuilder {
  const builder = new MessageBuilder(header(family));
  const tuple = entry.get(CTA_TUPLE_REPLY);
  const id = entry.get(CTA_ID);
  const zone = entry.get(CTA_ZONE);
  if (tuple) builder.attr(CTA_TUPLE_REPLY | 0x8000, tuple);
  if (id) builder.attr(CTA_ID, id);
  if (zone) builder.attr(CTA_ZONE, zone);
  return builder;
}

/** Builds a dump request with the part of the filter that the kernel can apply: single addresses, protocol and port. */
function filtered(family: number, filter: ConntrackFilter): MessageBuilder {
  const builder = new MessageBuilder(header(family));
  const tuple = (type: number, from?: string, to?: string, protocol?: number, port?: number): number => {
    const addresses = (from === undefined ? 0 : FILTER_IP_SRC) | (to === undefined ? 0 : FILTER_IP_DST);
    if (!addresses && protocol === undefined) return 0;
    builder.nest(type, (inner) => {
      inner.nest(CTA_TUPLE_IP, (ip) => {
        if (from !== undefined) ip.attr(CTA_IP_V4_SRC, toBytes(from));
        if (to !== undefined) ip.attr(CTA_IP_V4_DST, toBytes(to));
      });
      if (protocol === undefined) return;
      inner.nest(CTA_TUPLE_PROTO, (proto) => {
        proto.attr(CTA_PROTO_NUM, Buffer.of(protocol));
        if (port !== undefined) proto.attr(CTA_PROTO_DST_PORT, Buffer.of(port >> 8, port & 0xff));
      });
    });
    if (protocol === undefined) return addresses;
    return addresses | FILTER_PROTO_NUM | (port === undefined ? 0 : FILTER_PROTO_DST_PORT);
  };
  const [onlyPort] = filter.origDstPorts?.size === 1 ? filter.origDstPorts : [];
  // Only IPv4 addresses are filtered in the kernel, because most kernels since 5.8 invert the comparison of IPv6
  // addresses.
  const { origSrc, origDst, replySrc = [] }: Partial<ConntrackFilter> = filter.family === 4 ? filter : {};
  const orig = tuple(CTA_TUPLE_ORIG, origSrc, origDst, filter.protocol, onlyPort);
  const sources = [replySrc].flat();
  const reply = sources.length === 1 ? tuple(CTA_TUPLE_REPLY, sources[0]) : 0;
  if (orig || reply) {
    builder.nest(CTA_FILTER, (flags) => {
      if (orig) flags.u32(CTA_FILTER_ORIG_FLAGS, orig);
      if (reply) flags.u32(CTA_FILTER_REPLY_FLAGS, reply);
    });
  }
  return builder;
}

function matcher(filter: ConntrackFilter): (entry: NetlinkAttributes) => boolean {
  const origSrc = filter.origSrc === undefined ? undefined : toBytes(filter.origSrc);
  const origDst = filter.origDst === undefined ? undefined : toBytes(filter.origDst);
  const replySrc =
    filter.replySrc && new Set([filter.replySrc].flat().map((address) => toBytes(address).toString("latin1")));
  const [src, dst] = filter.family === 4 ? [CTA_IP_V4_SRC, CTA_IP_V4_DST] : [CTA_IP_V6_SRC, CTA_IP_V6_DST];
  const { mark, protocol, origDstPorts } = filter;
  return (entry) => {
    const orig = nested(entry, CTA_TUPLE_ORIG);
    if (origSrc || origDst) {
      const ip = nested(orig, CTA_TUPLE_IP);
      if (origSrc && !ip.get(src)?.equals(origSrc)) return false;
      if (origDst && !ip.get(dst)?.equals(origDst)) return false;
    }
    if (replySrc) {
      const ip = nested(nested(entry, CTA_TUPLE_REPLY), CTA_TUPLE_IP);
      if (!replySrc.has(ip.get(src)?.toString("latin1") ?? "")) return false;
    }
    if (protocol !== undefined || origDstPorts) {
      const proto = nested(orig, CTA_TUPLE_PROTO);
      if (protocol !== undefined && proto.get(CTA_PROTO_NUM)?.readUInt8() !== protocol) return false;
      if (origDstPorts && !origDstPorts.has(proto.get(CTA_PROTO_DST_PORT)?.readUInt16BE() ?? 0)) return false;
    }
    if (mark) {
      const value = entry.get(CTA_MARK)?.readUInt32BE() ?? 0;
      if ((value & mark.mask) >>> 0 !== (mark.value & mark.mask) >>> 0) return false;
    }
    return filter.where?.(flowOf(entry)) ?? true;
  };
}
