/** The addresses of one subnet of this host, leased in Docker's words; a released one rests (`base/net/address-pool.ts`). */
import { contains, type Ip, lastOf, type Subnet, sizeOf } from "../../base/net/address.ts";
import { AddressPool } from "../../base/net/address-pool.ts";
import { conflict, forbidden, invalid, SkeinError } from "../../base/errors.ts";

export interface PoolOptions {
  readonly subnet: Subnet;
  /** Only addresses in here are chosen; others of the subnet can be asked for. */
  readonly range?: Subnet | undefined;
  /** Never handed out: gateway and auxiliary addresses. */
  readonly reserved: readonly bigint[];
  readonly restMs?: number;
}

/** Nobody's name: who has the reserved addresses. */
const RESERVED = "";

export class LeasePool {
  readonly subnet: Subnet;
  readonly #pool: AddressPool;
  readonly #reserved: number;

  constructor({ subnet, range = subnet, reserved, restMs }: PoolOptions) {
    this.subnet = subnet;
    this.#pool = AddressPool.of(range, restMs);
    const edges = [subnet.base, ...(subnet.family === 4 ? [lastOf(subnet)] : [])];
    // Network and broadcast address exist in subnets of more than two addresses; IPv6 has only the anycast one.
    for (const address of new Set([...reserved, ...(sizeOf(subnet) > 2n ? edges : [])])) {
      this.#pool.take(address, RESERVED);
    }
    this.#reserved = this.#pool.owners().size;
  }

  /** Leases an address to `owner`: the one asked for, or the lowest that is free and rested, and not `spared`. */
  allocate(owner: string, now: number, wanted?: Ip, spared?: ReadonlySet<bigint>): Ip {
    if (wanted) return this.#take(wanted, owner);
    const value = this.#pool.next(now, undefined, spared);
    if (value === undefined) throw new SkeinError("conflict", "no available addresses on this pool");
    this.#pool.take(value, owner);
    return { family: this.subnet.family, value };
  }

  /** Gives an address back; it rests from now on. Unknown addresses are no error. */
  release(address: Ip, now: number): void {
    if (this.ownerOf(address) !== undefined) this.#pool.giveBack(address.value, now);
  }

  /** Who holds an address. */
  ownerOf(address: Ip): string | undefined {
    return this.#pool.ownerOf(address.value) || undefined;
  }

  get used(): number {
    return this.#pool.owners().size - this.#reserved;
  }

  #take(wanted: Ip, owner: string): Ip {
    if (!contains(this.subnet, wanted)) throw invalid("Requested address is out of range");
    const current = this.#pool.ownerOf(wanted.value);
    if (current !== undefined && current !== owner) throw forbidden("Address already in use");
    if (current === undefined) this.#pool.take(wanted.value, owner);
    return wanted;
  }
}

/** Docker's message for a network whose pools are all used up. */
export function exhausted(network: string): SkeinError {
  return conflict(`no available IPv4 addresses on this network's address pools: ${network}`);
}
