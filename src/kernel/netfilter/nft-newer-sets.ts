/**
 * Hides from libnftables the parts of sets that a newer nft has written and that would crash it. Adding a rule reads the
 * sets of all tables, so one such set anywhere is enough. Only the library's copy changes, not the set in the kernel.
 *
 * - nft stores a `typeof` expression in the set's user data, to print it later. Since 1.1.2 it does so for a plain `type`
 *   too, with a kind of expression for which earlier versions call a null pointer.
 * - A set or an element may have a stateful statement that the library does not know, such as `last`.
 *
 * Bundling a later library would not help: it would write sets that crash the host's older nft.
 */
import koffi from "koffi";
import { interpose, type SharedLibrary } from "../interpose.ts";
import { memcpy } from "../libc.ts";

/** A message's attributes start after struct nlmsghdr and struct nfgenmsg. */
const ATTRIBUTES_START = 20;
const NFTA_UNSPEC = 0;
const NFTA_EXPR_NAME = 1;
const NFTA_SET_USERDATA = 13;
const NFTA_SET_ELEM_LIST_ELEMENTS = 3;
/** The attributes for one statement and for a list of them. */
const statementAttributes = { set: [17, 18], element: [7, 11] } as const;
const readableStatements = new Set(["counter", "limit", "quota", "connlimit"]);

/** The record types of a set's user data, from libnftnl's udata.h. Readers skip the types that they do not know. */
const KEY_TYPEOF = 3;
const DATA_TYPEOF = 4;
const TYPEOF_EXPR = 0;
const UNKNOWN_TYPE = 255;
/**
 * The kinds of `typeof` expression that the library can read: verdict, payload, exthdr, meta, socket, osf, ct, concat,
 * numgen, hash, rt, fib and xfrm.
 */
const readableExpressions = new Set([1, 7, 8, 9, 10, 11, 12, 13, 23, 24, 25, 26, 27]);

const typeAt = (message: Buffer, at: number): number => message.readUInt16LE(at + 2) & 0x3fff;
const valueAt = (message: Buffer, at: number): Buffer => message.subarray(at + 4, at + message.readUInt16LE(at));

/** The offsets of the message's attributes, or of those nested in the one at `parent`. */
function offsetsIn(message: Buffer, parent?: number): number[] {
  const end = parent === undefined ? message.readUInt32LE() : parent + message.readUInt16LE(parent);
  const offsets: number[] = [];
  for (let at = parent === undefined ? ATTRIBUTES_START : parent + 4; at + 4 <= end;) {
    offsets.push(at);
    at += Math.max(4, (message.readUInt16LE(at) + 3) & ~3);
  }
  return offsets;
}

/** If the attribute at `at` holds a statement that the library cannot read, changes its type to one that is ignored. */
function hideStatements(message: Buffer, at: number, [single, several]: readonly [number, number]): void {
  const type = typeAt(message, at);
  if (type !== single && type !== several) return;
  const isReadable = (type === single ? [at] : offsetsIn(message, at))
    .flatMap((statement) => offsetsIn(message, statement))
    .filter((field) => typeAt(message, field) === NFTA_EXPR_NAME)
    .every((name) => readableStatements.has(valueAt(message, name).toString().slice(0, -1)));
  if (!isReadable) message.writeUInt16LE(NFTA_UNSPEC, at + 2);
}

/**
 * Gives unreadable `typeof` records in a set's user data an unknown type, so that the library skips them. Each record
 * has a type byte, a length byte and a value. The value of a `typeof` starts with a nested record that holds the kind
 * of expression.
 */
function hideTypeof(data: Buffer): void {
  for (let at = 0; at + 2 <= data.length; at += 2 + data.readUInt8(at + 1)) {
    if (data[at] !== KEY_TYPEOF && data[at] !== DATA_TYPEOF) continue;
    const hasKind = at + 8 <= data.length && data[at + 2] === TYPEOF_EXPR;
    if (!hasKind || !readableExpressions.has(data.readUInt32LE(at + 4))) data[at] = UNKNOWN_TYPE;
  }
}

function filterSet(message: Buffer): void {
  for (const at of offsetsIn(message)) {
    if (typeAt(message, at) === NFTA_SET_USERDATA) hideTypeof(valueAt(message, at));
    else hideStatements(message, at, statementAttributes.set);
  }
}

function filterElements(message: Buffer): void {
  const list = offsetsIn(message).find((at) => typeAt(message, at) === NFTA_SET_ELEM_LIST_ELEMENTS);
  for (const element of list === undefined ? [] : offsetsIn(message, list))
    for (const at of offsetsIn(message, element)) hideStatements(message, at, statementAttributes.element);
}

/** Wraps the functions of libnftnl that parse the kernel's messages. Call it before libnftables is loaded. */
export function filterNewerSets(nftnl: SharedLibrary): SharedLibrary[] {
  const parameters = ["void *", "void *"];
  const filters = { nftnl_set_nlmsg_parse: filterSet, nftnl_set_elems_nlmsg_parse: filterElements };
  return Object.entries(filters).map(([name, filter]) => {
    const parse = nftnl.func(name, "int", parameters);
    let message = Buffer.alloc(0);
    const wrapper = (header: unknown, set: unknown): number => {
      const length = koffi.decode.uint32(header);
      if (length > message.length) message = Buffer.alloc(length);
      memcpy(message, header, length);
      filter(message);
      return parse(message, set);
    };
    return interpose(name, koffi.register(wrapper, koffi.pointer(koffi.proto("int", parameters))));
  });
}
