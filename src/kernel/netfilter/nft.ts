/**
 * nftables through libnftables, in process. A transaction takes 0.5 ms per hundred elements, whereas running `nft`
 * would take 20 ms.
 */

import { writeSync } from "node:fs";
import { Mutex } from "../../base/async.ts";
import { KernelError } from "../error.ts";
import * as libc from "../libc.ts";
import { closeNetfilter, NETLINK_NETFILTER, NetlinkSocket } from "../netlink/socket.ts";
import { changeTables } from "../netlink/nft-batch.ts";
import { countedElements, deleteElements, takeCounter } from "../netlink/nft-counters.ts";
import { listRules, listTables } from "../netlink/nft-list.ts";
import { loadNftLibrary, NftContext, nftSocket } from "./nft-context.ts";
import { dropRepeats, isTorn, isTornText } from "./nft-listing.ts";
import type { CountedElement, NetNs, Nft, RuleOutline, TableChange, TableName } from "../types.ts";

const FLAG_STATELESS = 1 << 2;
const FLAG_HANDLE = 1 << 3;
const FLAG_JSON = 1 << 4;
const FLAG_NUMERIC_PRIORITY = 1 << 8;

/**
 * How often a listing is tried. It is inconsistent if the kernel resizes a set meanwhile (`nft-listing.ts`), and
 * several sets may be resized one after another.
 */
const MAX_LISTINGS = 5;

interface Contexts {
  readonly here: NftContext;
  /** The context for pool threads, which use it one at a time. */
  readonly pooled: NftContext;
  readonly turns: Mutex;
}

/** Created on first use, so that code without nftables runs on a host without libnftables. */
let contexts: Contexts | undefined;

/**
 * Opens nftables in `ns`, by default the thread's namespace. The first call must come before 1024 descriptors are open.
 */
export function openNft(ns?: NetNs): Nft {
  if (!contexts) {
    const library = loadNftLibrary();
    contexts = { here: new NftContext(library), pooled: new NftContext(library), turns: new Mutex() };
  }
  return new Tables(contexts, ns);
}

function closeSocket(context: NftContext, socket: number): void {
  context.takeBack(socket);
  closeNetfilter(socket);
}

class Tables implements Nft {
  readonly #contexts: Contexts;
  readonly #ns: NetNs | undefined;
  #isClosed = false;
  /** The socket that libnftables uses. */
  #socket: number | undefined;
  #netlink: NetlinkSocket | undefined;

  constructor(contexts: Contexts, ns: NetNs | undefined) {
    this.#contexts = contexts;
    this.#ns = ns;
  }

  #inside<T>(fn: () => T): T {
    return this.#ns ? this.#ns.run(fn) : fn();
  }

  run(script: string): void {
    this.#execute(script, 0);
  }

  async runAsync(script: string): Promise<void> {
    await this.#background(script, 0);
  }

  async textAsync(what: string): Promise<string | undefined> {
    try {
      for (let count = 1; ; count++) {
        const text = await this.#background(`list ${what}`, FLAG_STATELESS | FLAG_NUMERIC_PRIORITY);
        if (count === MAX_LISTINGS || !isTornText(text)) return text;
      }
    } catch (error) {
      if (error instanceof KernelError && error.code === "ENOENT") return undefined;
      throw error;
    }
  }

  #background(script: string, flags: number): Promise<string> {
    const { pooled, turns } = this.#contexts;
    return turns.run(async () => {
      this.#checkOpen();
      const socket = this.#inside(nftSocket);
      try {
        pooled.lend(socket);
        const { output, problem } = await pooled.runAsync(script, flags);
        if (problem !== undefined) throw new KernelError(codeOf(problem), "nft", problem);
        return output;
      } finally {
        closeSocket(pooled, socket);
      }
    });
  }

  list(what: string): unknown[] | undefined {
    let listing = this.#listOnce(what);
    for (let count = 1; count < MAX_LISTINGS && listing && isTorn(listing); count++) listing = this.#listOnce(what);
    if (listing) dropRepeats(listing);
    return listing;
  }

  #listOnce(what: string): unknown[] | undefined {
    let text: string;
    try {
      text = this.#execute(`list ${what}`, FLAG_JSON | FLAG_NUMERIC_PRIORITY);
    } catch (error) {
      if (error instanceof KernelError && error.code === "ENOENT") return undefined;
      throw error;
    }
    if (text.trim() === "") return [];
    const parsed: unknown = JSON.parse(text);
    if (typeof parsed === "object" && parsed !== null && "nftables" in parsed && Array.isArray(parsed.nftables)) {
      return parsed.nftables.filter((item: unknown) => !isMetainfo(item));
    }
    throw new KernelError("EPROTO", `nft list ${what}`, "unexpected output");
  }

  ruleText({ family, name }: TableName, chain: string, handle: number): string | undefined {
    // Other programs choose these names, and the command has no way to quote them.
    if (![name, chain].every((word) => /^[\w./-]+$/.test(word))) return undefined;
    try {
      const lines = this.#execute(`list chain ${family} ${name} ${chain}`, FLAG_STATELESS | FLAG_HANDLE).split("\n");
      const suffix = ` # handle ${handle}`;
      return lines.find((line) => line.startsWith("\t\t") && line.endsWith(suffix))?.slice(2, -suffix.length);
    } catch (error) {
      if (error instanceof KernelError) return undefined;
      throw error;
    }
  }

  tables(): { family: string; name: string; handle: number }[] {
    return listTables(this.#direct());
  }

  rules(table: TableName, chain?: string): RuleOutline[] {
    return listRules(this.#direct(), table, chain);
  }

  change(changes: readonly TableChange[]): void {
    changeTables(this.#direct(), changes);
  }

  countedElements(table: TableName, set: string): Iterable<CountedElement[]> {
    return countedElements(this.#direct(), table, set);
  }

  deleteElements(table: TableName, set: string, keys: readonly Buffer[]): void {
    deleteElements(this.#direct(), table, set, keys);
  }

  takeCounter(table: TableName, name: string): number | undefined {
    return takeCounter(this.#direct(), table, name);
  }

  /** A raw netlink socket, for operations that are too slow through libnftables. */
  #direct(): NetlinkSocket {
    this.#checkOpen();
    this.#netlink ??= this.#inside(() => new NetlinkSocket(NETLINK_NETFILTER));
    return this.#netlink;
  }

  #checkOpen(): void {
    if (this.#isClosed) throw new KernelError("EBADF", "nft", "closed");
  }

  #execute(script: string, flags: number): string {
    this.#checkOpen();
    const { here } = this.#contexts;
    return this.#inside(() => {
      this.#socket ??= nftSocket();
      here.lend(this.#socket);
      const { output, problem } = here.run(script, flags);
      if (problem !== undefined) throw new KernelError(codeOf(problem), "nft", this.#locate(script) ?? problem);
      return output;
    });
  }

  /**
   * Finds the line of an error by dry-running the rejected script from a file. For a script in memory, nft always
   * quotes the first line.
   */
  #locate(script: string): string | undefined {
    if (!script.trimEnd().includes("\n")) return undefined;
    const fd = libc.memfd("nft");
    try {
      writeSync(fd, script);
      const path = `/proc/self/fd/${fd}`;
      return this.#contexts.here.check(path).problem?.replaceAll(`${path}:`, "line ");
    } finally {
      libc.close(fd);
    }
  }

  [Symbol.dispose](): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    if (this.#socket !== undefined) closeSocket(this.#contexts.here, this.#socket);
    this.#netlink?.[Symbol.dispose]();
  }
}

function isMetainfo(item: unknown): boolean {
  return typeof item === "object" && item !== null && "metainfo" in item;
}

/** nft reports errno only as text. */
const messages: [string, string][] = [
  ["No such file or directory", "ENOENT"],
  ["File exists", "EEXIST"],
  ["Device or resource busy", "EBUSY"],
  ["Operation not supported", "EOPNOTSUPP"],
  ["Operation not permitted", "EPERM"],
];

function codeOf(message: string): string {
  return messages.find(([text]) => message.includes(text))?.[1] ?? "EINVAL";
}
