/**
 * Entry nodes of the routing mesh, as the other nodes announce themselves: by which address on the ingress network their
 * clients come in. A node announces itself under another key when its `ingress_sbox` is made anew or the ingress network is
 * another, and the old entry's end may be heard after the new one's beginning: an end counts for that very key only. A
 * missing entry shuts out the clients of that node from this node's tasks, so the database is asked now and then, as for the
 * other tables.
 */
import type { TableEntry, TableEvent } from "../../gossip/types.ts";
import { decodeEntryNode, type EntryNode, encodeEntryNode } from "./mesh-record.ts";

const same = (a: EntryNode, b: EntryNode): boolean =>
  a.address === b.address && a.mac === b.mac && a.returns === b.returns && a.leg === b.leg;

type Heard = Pick<TableEvent, "kind" | "networkId" | "key" | "value" | "owner">;

export class EntryNodes {
  /** By node, then by network and key, the last told last. */
  readonly #announced = new Map<string, Map<string, EntryNode>>();
  #current: ReadonlyMap<string, EntryNode> | undefined;

  /** Takes one event in; whether anything is different now. */
  apply({ kind, networkId, key, value, owner }: Heard): boolean {
    const path = `${networkId}/${key}`;
    const entries = this.#announced.get(owner) ?? new Map<string, EntryNode>();
    const entry = kind === "delete" ? undefined : decodeEntryNode(value);
    const had = entries.get(path);
    if (!entry) {
      if (!entries.delete(path)) return false;
      if (entries.size === 0) this.#announced.delete(owner);
    } else {
      if (had && same(had, entry)) return false;
      // Deleted first, so that the newest word comes last, among a node's entries and among the nodes.
      entries.delete(path);
      entries.set(path, entry);
      this.#announced.delete(owner);
      this.#announced.set(owner, entries);
    }
    this.#current = undefined;
    return true;
  }

  /** Forgets a node; whether it had an entry. */
  drop(owner: string): boolean {
    this.#current = undefined;
    return this.#announced.delete(owner);
  }

  clear(): void {
    this.#announced.clear();
    this.#current = undefined;
  }

  /** Each node's entry; of two that claim one address the later comes last. */
  byNode(): ReadonlyMap<string, EntryNode> {
    if (!this.#current) {
      const current = new Map<string, EntryNode>();
      for (const [owner, entries] of this.#announced) {
        const last = [...entries.values()].at(-1);
        if (last) current.set(owner, last);
      }
      this.#current = current;
    }
    return this.#current;
  }

  /** What was told on a network, to be kept over a restart. */
  entries(networkId: string): { key: string; owner: string; value: Uint8Array }[] {
    return [...this.#announced].flatMap(([owner, entries]) =>
      [...entries].flatMap(([path, entry]) => {
        const cut = path.indexOf("/");
        return path.slice(0, cut) === networkId
          ? [{ key: path.slice(cut + 1), owner, value: encodeEntryNode(entry) }]
          : [];
      }),
    );
  }

  /**
   * Makes a network's entries equal to the database's; gives the number that differed. Nodes that are not there, or have not
   * told yet what they have, are left alone: they may come back under another name, and whoever judges that drops them.
   */
  resync(networkId: string, entries: readonly TableEntry[], isThere: (owner: string) => boolean): number {
    let differences = 0;
    const real = new Set(entries.filter((entry) => !entry.local).map(({ owner, key }) => `${owner} ${key}`));
    for (const { owner, key, value } of this.entries(networkId)) {
      if (real.has(`${owner} ${key}`) || !isThere(owner)) continue;
      if (this.apply({ kind: "delete", networkId, key, owner, value })) differences++;
    }
    for (const entry of entries) {
      if (!entry.local && this.apply({ ...entry, kind: "create", networkId })) differences++;
    }
    return differences;
  }
}
