/**
 * Allocates the addresses of one subnet sequentially, as "ip/prefix". Released addresses have a cooldown
 * (`base/net/address-pool.ts`). Static addresses do not move the cursor, because a user who requests .100 is likely to
 * request .101 next.
 */
import { contains, formatIp, type Ip, lastOf, parseIp, plainIp, type Subnet } from "../../../../base/net/address.ts";
import { AddressPool } from "../../../../base/net/address-pool.ts";

const larger = (a: bigint, b: bigint): bigint => (a > b ? a : b);
const smaller = (a: bigint, b: bigint): bigint => (a < b ? a : b);

export class SubnetPool {
  readonly subnet: Subnet;
  readonly #last: bigint;
  readonly #pool: AddressPool;
  readonly #held = new Map<string, number>();
  /** Where the next search begins. */
  #cursor: bigint;

  /** `range` limits dynamic allocation. The gateway and the `reserved` addresses are never allocated. */
  constructor(subnet: Subnet, gateway: Ip, range: Subnet = subnet, reserved: readonly Ip[] = []) {
    this.subnet = subnet;
    const first = larger(range.base, subnet.base + 1n);
    this.#last = smaller(lastOf(range), lastOf(subnet) - 1n);
    this.#pool = new AddressPool(first, this.#last);
    this.#cursor = first;
    this.#take(gateway.value, "gateway");
    for (const { value } of reserved) if (this.#pool.ownerOf(value) === undefined) this.#take(value, "reserved");
  }

  /** The number of addresses available for allocation. */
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

  /** Assigns "ip/prefix" to `owner`. Returns true if it was free or already belonged to that owner. */
  claim(cidr: string, owner: string, isStatic = false): boolean {
    const address = this.#parse(cidr);
    if (address === undefined) return false;
    const current = this.#pool.ownerOf(address);
    if (current !== undefined) return current === owner;
    this.#take(address, owner);
    if (!isStatic) this.#advancePast(address);
    return true;
  }

  /** Releases an address if it belongs to `owner`. */
  release(cidr: string, owner: string, now: number): void {
    const address = this.#parse(cidr);
    if (address === undefined || this.#pool.ownerOf(address) !== owner) return;
    this.#pool.release(address, now);
    const left = (this.#held.get(owner) ?? 1) - 1;
    if (left > 0) this.#held.set(owner, left);
    else this.#held.delete(owner);
  }

  /** Starts the cooldown of an address that was released at `freedAt`. Does nothing if the address is in use. */
  startCooldown(cidr: string, freedAt: number, isStatic = false): void {
    const address = this.#parse(cidr);
    if (address === undefined || this.#pool.ownerOf(address) !== undefined) return;
    this.#pool.quarantine(address, freedAt);
    if (!isStatic) this.#advancePast(address);
  }

  /** Copies the cooldowns and the cursor from a previous pool for the same subnet. */
  remember(former: SubnetPool): void {
    for (const [address, freedAt] of former.#pool.freed()) {
      if (this.#pool.ownerOf(address) === undefined) this.#pool.quarantine(address, freedAt);
    }
    this.#cursor = former.#cursor;
  }

  /** Allocates the next address as "ip/prefix". Returns undefined if none is left but the `excluded` ones. */
  allocate(owner: string, now: number, excluded: readonly string[] = []): string | undefined {
    const spared = new Set(excluded.flatMap((cidr) => this.#parse(cidr) ?? []));
    const address = this.#pool.next(now, this.#cursor, spared);
    if (address === undefined || spared.has(address)) return undefined;
    this.#take(address, owner);
    this.#cursor = address + 1n;
    return `${this.#text(address)}/${this.subnet.prefix}`;
  }

  /** The owner of each address, for consistency checks. */
  owners(): Map<string, string> {
    const sorted = [...this.#pool.owners()].sort(([a], [b]) => (a < b ? -1 : 1));
    return new Map(sorted.map(([address, owner]) => [this.#text(address), owner]));
  }

  /** Moves the cursor past this address. */
  #advancePast(address: bigint): void {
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
