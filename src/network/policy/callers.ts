/**
 * The nftables sets that identify the callers on one overlay. `known4` and `known6` pair each endpoint's MAC with its
 * address, and one set per caller of a label holds the MACs that it matches. An overlay MAC is random, so a task that
 * reuses an address inherits nothing. The sets follow their lists incrementally.
 */
import { changesBetween } from "../../base/collections/list.ts";
import { type DualStack, toIpv6 } from "../../base/net/dual-stack.ts";
import { callersMatching } from "../../base/policy/identity.ts";
import type { RemotePeer } from "../plan/fdb.ts";
import { between, namedSet, type TablePart } from "../plan/nft-table.ts";
import { objectName } from "./rules.ts";

/** Immutable, and compared by identity. */
export type CallerRecord = Pick<RemotePeer, "address" | "mac" | "workload">;

/** Above this many changes it is faster to rebuild a set's text than to edit it. */
const MAX_EDITS = 8;

class ElementSet {
  /** Two records may yield the same element. */
  readonly #counts = new Map<string, number>();
  readonly #elementOf: (record: CallerRecord) => string | undefined;
  part: TablePart;

  constructor(name: string, type: string, elementOf: (record: CallerRecord) => string | undefined) {
    this.#elementOf = elementOf;
    this.part = namedSet(name, type, []);
  }

  update(gone: readonly CallerRecord[], came: readonly CallerRecord[]): void {
    const added = came.flatMap((record) => this.#count(record, 1));
    const removed = gone.flatMap((record) => this.#count(record, -1));
    if (added.length + removed.length === 0) return;
    if (added.length + removed.length > MAX_EDITS || this.part.members.length <= MAX_EDITS) {
      const members = [...this.#counts.keys()];
      this.part = { ...this.part, members, text: members.join(between.elements) };
      return;
    }
    const members = this.part.members.concat(added);
    let text = added.reduce((all, element) => all + between.elements + element, this.part.text);
    for (const element of removed) {
      const index = members.indexOf(element);
      let at = index * between.elements.length;
      for (let before = 0; before < index; before++) at += members[before]?.length ?? 0;
      const end = at + element.length;
      text =
        index === 0
          ? text.slice(end + between.elements.length)
          : text.slice(0, at - between.elements.length) + text.slice(end);
      members.splice(index, 1);
    }
    this.part = { ...this.part, members, text };
  }

  /** Returns the record's element if it entered or left the set. */
  #count(record: CallerRecord, more: 1 | -1): string[] {
    const element = this.#elementOf(record);
    if (element === undefined) return [];
    const before = this.#counts.get(element) ?? 0;
    if (before + more > 0) this.#counts.set(element, before + more);
    else this.#counts.delete(element);
    return before === 0 || before + more === 0 ? [element] : [];
  }
}

export const callerSet = (caller: string): string => objectName("from", caller);

export class CallerSets {
  readonly #known: readonly ElementSet[];
  readonly #byCaller = new Map<string, ElementSet>();
  #lists: readonly (readonly CallerRecord[])[] = [];

  constructor(dual: DualStack | undefined) {
    this.#known = [
      new ElementSet("known4", "ether_addr . ipv4_addr", ({ mac, address }) => `${mac} . ${address}`),
      new ElementSet("known6", "ether_addr . ipv6_addr", ({ mac, address }) => {
        const twin = dual && toIpv6(dual, address);
        return twin && `${mac} . ${twin}`;
      }),
    ];
  }

  /** Returns the sets for these absolute callers. Each of the `lists` should change only by removal and appending. */
  parts(callers: ReadonlySet<string>, lists: readonly (readonly CallerRecord[])[]): TablePart[] {
    for (const caller of this.#byCaller.keys()) if (!callers.has(caller)) this.#byCaller.delete(caller);
    lists.forEach((list, index) => {
      const { gone, came } = changesBetween(this.#lists[index] ?? [], list);
      for (const set of [...this.#known, ...this.#byCaller.values()]) set.update(gone, came);
    });
    this.#lists = lists;
    for (const caller of callers) {
      if (this.#byCaller.has(caller)) continue;
      const set = new ElementSet(callerSet(caller), "ether_addr", ({ mac, workload }) =>
        workload && callersMatching(workload).includes(caller) ? mac : undefined,
      );
      set.update([], lists.flat());
      this.#byCaller.set(caller, set);
    }
    return [...this.#known, ...this.#byCaller.values()].map(({ part }) => part);
  }
}
