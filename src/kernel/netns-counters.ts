/** Counts a namespace's connections. The files in /proc stay open, because opening one costs ten times as much as reading it. */
import { closeSync, openSync, readSync } from "node:fs";
import { errnoOf } from "../base/errors.ts";
import type { NetNs } from "./types.ts";

const CONNTRACK_COUNT = "/proc/sys/net/netfilter/nf_conntrack_count";
const SNMP = "/proc/thread-self/net/snmp";

const scratch = Buffer.alloc(1 << 14);

export class ConnectionCounters implements Disposable {
  readonly #ns: NetNs | undefined;
  readonly #files = new Map<string, number>();

  /** `ns` defaults to the thread's namespace. */
  constructor(ns?: NetNs) {
    this.#ns = ns;
  }

  /** The number of conntrack entries; undefined while the module is not loaded. */
  tracked(): number | undefined {
    const text = this.#read(CONNTRACK_COUNT);
    return text === undefined ? undefined : Number(text);
  }

  /** The number of TCP connections, of both families, that are established or that only the peer has closed. */
  established(): number | undefined {
    const [, names = "", values = ""] = /^Tcp: (.*)\nTcp: (.*)$/m.exec(this.#read(SNMP) ?? "") ?? [];
    const value = values.split(" ")[names.split(" ").indexOf("CurrEstab")];
    return value === undefined ? undefined : Number(value);
  }

  #read(path: string): string | undefined {
    try {
      const open = () => openSync(path, "r");
      const fd = this.#files.get(path) ?? (this.#ns ? this.#ns.run(open) : open());
      this.#files.set(path, fd);
      return scratch.toString("latin1", 0, readSync(fd, scratch, 0, scratch.length, 0));
    } catch (error) {
      if (errnoOf(error) === "ENOENT") return undefined;
      throw error;
    }
  }

  [Symbol.dispose](): void {
    for (const fd of this.#files.values()) closeSync(fd);
    this.#files.clear();
  }
}
