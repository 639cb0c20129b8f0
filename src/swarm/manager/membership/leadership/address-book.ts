/** The managers' addresses. They come from the store and are cached on disk for use before the store can be read. */
import { join } from "node:path";
import * as z from "zod";
import { writeFileAtomic, readText } from "../../../../base/storage/file.ts";
import type { Reader } from "../../../store/memory.ts";
import { parseJsonIfValid } from "../../../../base/collections/object.ts";

const schema = z.record(z.string(), z.string());

/** A missing or damaged file counts as empty; the store will supply the addresses again. */
function readAddresses(path: string): Record<string, string> {
  return schema.safeParse(parseJsonIfValid(readText(path))).data ?? {};
}

export class AddressBook {
  readonly #path: string;
  #addresses: Record<string, string>;

  constructor(stateDir: string) {
    this.#path = join(stateDir, "managers.json");
    this.#addresses = readAddresses(this.#path);
  }

  /**
   * False after a failed write (disk full). The write is retried on each update, and the addresses are used meanwhile.
   */
  #saved = true;

  /** The "host:port" of a manager. */
  addrOf(nodeId: string): string | undefined {
    return this.#addresses[nodeId];
  }

  /** The managers' node ids. */
  get nodes(): string[] {
    return Object.keys(this.#addresses);
  }

  /** Returns true if the addresses changed or had not been saved yet. */
  set(addresses: Record<string, string>): boolean {
    const next = Object.fromEntries(Object.entries(addresses).sort(([a], [b]) => (a < b ? -1 : 1)));
    const text = JSON.stringify(next);
    if (this.#saved && text === JSON.stringify(this.#addresses)) return false;
    this.#addresses = next;
    try {
      writeFileAtomic(this.#path, `${text}\n`);
      this.#saved = true;
    } catch {
      this.#saved = false;
    }
    return true;
  }

  /** Copies the addresses from the store, unless the store lists no manager yet. */
  follow(view: Reader): boolean {
    const known = view
      .all("node")
      .flatMap(({ id, managerStatus }) => (managerStatus?.addr ? [[id, managerStatus.addr]] : []));
    return known.length > 0 && this.set(Object.fromEntries(known));
  }
}
