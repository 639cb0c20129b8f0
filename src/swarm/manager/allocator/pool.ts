/**
 * The addresses of one subnet of the swarm, given out one after another as "ip/prefix"; a freed one rests
 * (`base/net/address-pool.ts`). One that was asked for (`isAsked`) has no part in that order: who names .100 names .101 next.
 */
import { contains, formatIp, type Ip, lastOf, parseIp, plainIp, type Subnet } from "../../../base/net/address.ts";
import { AddressPool } from "../../../base/net/address-pool.ts";

const larger = (a: bigint, b: bigint): bigint => (a > b ? a : b);
const smaller = (a: bigint, b: bigint): bigint => (a < b ? a : b);

export class SubnetPool {
  readonly subnet: Subnet;
  readonly #last: bigint;
  readonly #pool: AddressPool;
  readonly #held = new Map<string, number>();
  /** Where the next search begins. */
  #cursor: bigint;

  /** `range` limits what is given out by itself; the gateway and what is `reserved` are taken from the beginning. */
  constructor(subnet: Subnet, gateway: Ip, range: Subnet = subnet, reserved: readonly Ip[] = []) {
    this.subnet = subnet;
    const first = larger(range.base, subnet.base + 1n);
    this.#last = smaller(lastOf(range), lastOf(subnet) - 1n);
    this.#pool = new AddressPool(first, this.#last);
    this.#cursor = first;
    this.#take(gateway.value, "gateway");
    for (const { value } of reserved) if (this.#pool.ownerOf(value) === undefined) this.#take(value, "reserved");
  }

  /** Addresses that may be given out and are not. */
  get free(): number {
    return this.#pool.free;
  }

  isOwner(owner: string): boolean {
    return this.#held.has(owner);
  }

  #take(address: bigint, owner: string): void {
    this.#pool.take(address, owner);
    this.#held.set(owner, (this.#held.get(owner) ?? 0) + 1);
  }

  /** Marks "ip/prefix" as owned; true when it was free or owned so already. */
  claim(cidr: string, owner: string, isAsked = false): boolean {
    const address = this.#parse(cidr);
    if (address === undefined) return false;
    const current = this.#pool.ownerOf(address);
    if (current !== undefined) return current === owner;
    this.#take(address, owner);
    if (!isAsked) this.#pass(address);
    return true;
  }

  /** Gives an address back, if this owner has it. */
  release(cidr: string, owner: string, now: number): void {
    const address = this.#parse(cidr);
    if (address === undefined || this.#pool.ownerOf(address) !== owner) return;
    this.#pool.giveBack(address, now);
    const left = (this.#held.get(owner) ?? 1) - 1;
    if (left > 0) this.#held.set(owner, left);
    else this.#held.delete(owner);
  }

  /** An address that was given back at that time, as others remember it. Nothing where it has an owner. */
  rest(cidr: string, freedAt: number, isAsked = false): void {
    const address = this.#parse(cidr);
    if (address === undefined || this.#pool.ownerOf(address) !== undefined) return;
    this.#pool.rest(address, freedAt);
    if (!isAsked) this.#pass(address);
  }

  /** Takes over what another pool of the same subnet remembers: addresses that were given back, and where it would go on. */
  remember(former: SubnetPool): void {
    for (const [address, freedAt] of former.#pool.freed()) {
      if (this.#pool.ownerOf(address) === undefined) this.#pool.rest(address, freedAt);
    }
    this.#cursor = former.#cursor;
  }

  /** The next address as "ip/prefix"; undefined when none is left. */
  allocate(owner: string, now: number): string | undefined {
    const address = this.#pool.next(now, this.#cursor);
    if (address === undefined) return undefined;
    this.#take(address, owner);
    this.#cursor = address + 1n;
    return `${this.#text(address)}/${this.subnet.prefix}`;
  }

  /** Who owns what, by address; for checks. */
  owners(): Map<string, string> {
    const sorted = [...this.#pool.owners()].sort(([a], [b]) => (a < b ? -1 : 1));
    return new Map(sorted.map(([address, owner]) => [this.#text(address), owner]));
  }

  /** The search goes on behind this address. */
  #pass(address: bigint): void {
    if (address >= this.#cursor && address <= this.#last) this.#cursor = address + 1n;
  }

  #text(value: bigint): string {
    return formatIp({ family: this.subnet.family, value });
  }

  #parse(cidr: string): bigint | undefined {
    const ip = parseIp(plainIp(cidr));
    return ip && contains(this.subnet, ip) ? ip.value : undefined;
  }
}
