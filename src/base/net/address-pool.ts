/**
 * Who has which addresses of a range, and which rest. An address that was given back is not given out again for a while,
 * because others still take it for its former owner's: the kernel remembers a MAC address for 45 seconds and doubts it for
 * five more. When nothing else is left, the one that has rested longest goes first.
 */
import { lastOf, type Subnet } from "./address.ts";

export const ADDRESS_QUARANTINE_MS = 60_000;

export class AddressPool {
  readonly #first: bigint;
  readonly #last: bigint;
  readonly #restMs: number;
  readonly #owners = new Map<bigint, string>();
  /** Oldest first, as far as they were given back here. */
  readonly #freedAt = new Map<bigint, number>();
  /** Addresses that may be given out and have no owner. */
  #free: bigint;

  /** Only addresses from `first` to `last` are chosen; others can be taken by name. */
  constructor(first: bigint, last: bigint, restMs: number = ADDRESS_QUARANTINE_MS) {
    this.#first = first;
    this.#last = last;
    this.#restMs = restMs;
    this.#free = last < first ? 0n : last - first + 1n;
  }

  static of(range: Subnet, restMs?: number): AddressPool {
    return new AddressPool(range.base, lastOf(range), restMs);
  }

  /** How many may still be given out, those that rest among them. */
  get free(): number {
    return Number(this.#free);
  }

  ownerOf(address: bigint): string | undefined {
    return this.#owners.get(address);
  }

  owners(): ReadonlyMap<bigint, string> {
    return this.#owners;
  }

  /** When addresses were given back that nobody has had since. */
  freed(): ReadonlyMap<bigint, number> {
    return this.#freedAt;
  }

  /** For an address without an owner, be it one that rests. */
  take(address: bigint, owner: string): void {
    this.#owners.set(address, owner);
    this.#freedAt.delete(address);
    if (this.#isChosen(address)) this.#free--;
  }

  giveBack(address: bigint, now: number): void {
    if (!this.#owners.delete(address)) return;
    this.#freedAt.set(address, now);
    if (this.#isChosen(address)) this.#free++;
  }

  /** An address that was given back at that time, as others remember it. Nothing where it has an owner. */
  rest(address: bigint, freedAt: number): void {
    if (!this.#owners.has(address)) this.#freedAt.set(address, Math.max(freedAt, this.#freedAt.get(address) ?? 0));
  }

  /**
   * The first address from `from` on, and around, that has no owner and does not rest; undefined when all have one. `spared` ones
   * go last of all.
   */
  next(now: number, from = this.#first, spared?: ReadonlySet<bigint>): bigint | undefined {
    if (this.#free <= 0n) return undefined;
    const start = this.#isChosen(from) ? from : this.#first;
    let oldest: bigint | undefined;
    let last: bigint | undefined;
    let value = start;
    do {
      if (!this.#owners.has(value) && spared?.has(value)) last = value;
      else if (!this.#owners.has(value)) {
        const freed = this.#freedAt.get(value);
        if (freed === undefined || now - freed >= this.#restMs) return value;
        if (oldest === undefined || freed < (this.#freedAt.get(oldest) ?? 0)) oldest = value;
      }
      value = value === this.#last ? this.#first : value + 1n;
    } while (value !== start);
    return oldest ?? last;
  }

  #isChosen(address: bigint): boolean {
    return address >= this.#first && address <= this.#last;
  }
}
