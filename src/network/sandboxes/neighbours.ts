/**
 * What the sandboxes of this host remember of each other's and of other hosts' MAC addresses (their ARP tables).
 *
 * MACs on overlays are random, so an address that another task has now is another MAC; whoever talked to the former one
 * remembers it for up to 45 seconds and then has doubts for five more, in which everything it sends goes nowhere, in each
 * sandbox for itself. The swarm lets addresses rest, but not when there are few, nor for ever. So whenever a network's
 * peers change, what contradicts them is forgotten, and asked again with the next packet.
 */
import { plainIp } from "../../base/net/address.ts";
import { messageOf } from "../../base/errors.ts";
import { IncrementalIndex } from "../../base/collections/incremental-index.ts";
import type { Neigh } from "../../kernel/types.ts";
import type { Core } from "../core.ts";
import { INGRESS_VETH_NAME, ingressVethOf } from "../plan/ingress-veth.ts";
import type { PlannedNeigh } from "../plan/types.ts";
import { attachedTo } from "../plan/inputs.ts";
import { overlayKey, sandboxKey, type NamespaceKey } from "../state.ts";

type Known = Pick<ReadonlyMap<string, string>, "get">;
type Claim = Pick<PlannedNeigh, "address" | "mac">;

interface OfNetwork {
  readonly claims: IncrementalIndex<Claim>;
  /** The last MAC of every address that was ever known, as the sandboxes were last compared with it. */
  readonly last: Map<string, string>;
}

/** Entries of a device that name another MAC than the known one. Of unknown addresses nothing is said. */
export function outdated(entries: readonly Neigh[], link: number, known: Known): Neigh[] {
  return entries.filter((entry) => {
    const mac = known.get(entry.address);
    return entry.link === link && !entry.permanent && entry.mac !== "" && mac !== undefined && mac !== entry.mac;
  });
}

/** No sandbox that is older than this daemon remembers for longer what the daemon has not heard of. */
const YOUTH_MS = 120_000;

export class Neighbours {
  readonly #core: Core;
  readonly #began: number;
  readonly #compared = new Map<string, OfNetwork>();

  constructor(core: Core) {
    this.#core = core;
    this.#began = core.clock.steady();
  }

  /**
   * The network's own switch has been brought up to date: its sandboxes forget what it contradicts. `anyway`: they are
   * compared even if nothing was said that could contradict them.
   */
  follow(networkId: string, anyway = false): void {
    const core = this.#core;
    const young = core.hasInherited && core.clock.steady() - this.#began < YOUTH_MS;
    const compared = this.#compared.get(networkId);
    const { claims, last } = compared ?? {
      claims: new IncrementalIndex<Claim>(({ address }) => [address]),
      last: new Map(),
    };
    const { gone, came } = claims.follow(this.#claims(networkId));
    const known: Known = { get: (address) => claims.get(address)?.at(-1)?.mac };
    let outdates = anyway || !compared;
    for (const { address } of [...gone, ...came]) {
      const mac = known.get(address);
      const former = last.get(address);
      if (mac === undefined || former === mac) continue;
      last.set(address, mac);
      // Nobody remembers an address that has never been there before.
      if (former !== undefined || young) outdates = true;
    }
    this.#compared.set(networkId, { claims, last });
    if (!outdates) return;
    for (const { sandbox, endpoint } of attachedTo(core.world, networkId)) {
      if (endpoint.ifName !== "") this.#forgetOutdated(sandboxKey(sandbox.id), endpoint.ifName, known);
    }
    if (ingressVethOf(core.world)?.network.spec.id === networkId)
      this.#forgetOutdated("host", INGRESS_VETH_NAME, known);
  }

  #forgetOutdated(key: NamespaceKey, device: string, known: Known): void {
    const { log, namespaces } = this.#core;
    const open = namespaces.find(key);
    if (!open) return;
    try {
      const { rtnl } = open;
      const entries = rtnl.neighs();
      const link = entries.length > 0 ? rtnl.link(device)?.index : undefined;
      if (link === undefined) return;
      const found = outdated(entries, link, known);
      if (found.length === 0) return;
      open.aboutToChange();
      for (const { address, mac } of found) {
        rtnl.delNeigh(link, address);
        log.debug("removed a stale neighbour entry", { namespace: key, address, mac });
      }
      open.forget();
    } catch (error) {
      log.warn("failed to remove stale neighbour entries; they will expire later", {
        namespace: key,
        error: messageOf(error),
      });
    }
  }

  forget(networkId: string): void {
    this.#compared.delete(networkId);
  }

  /** Addresses and their MACs as the switch answers for the other hosts, and those of this host. */
  #claims(networkId: string): Claim[] {
    const core = this.#core;
    const here = attachedTo(core.world, networkId).flatMap(({ endpoint: { ipv4, ipv6, mac } }) =>
      [ipv4, ipv6].filter(Boolean).map((cidr) => ({ address: plainIp(cidr), mac })),
    );
    const elsewhere: readonly Claim[] = core.planOf(overlayKey(networkId))?.neighs ?? [];
    return elsewhere.concat(here);
  }
}
