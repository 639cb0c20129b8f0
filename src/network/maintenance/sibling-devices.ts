/**
 * Finds the host's other devices on the link of the data path address. Linux answers ARP for an address on all of them,
 * so tunnel packets may arrive on any. Subnets do not show which they are, and devices on other links must stay closed.
 */
import { messageOf } from "../../base/errors.ts";
import { currentNetNs } from "../../kernel/netns.ts";
import { familyOf } from "../../kernel/sockets/inet.ts";
import { devicesHearing, attachmentOf } from "../../kernel/sockets/same-link.ts";
import type { Link } from "../../kernel/types.ts";
import type { Core } from "../core.ts";
import { bridgesOf } from "../plan/bridges.ts";
import { INGRESS_VETH_NAME } from "../plan/ingress-veth.ts";

const isEthernet = ({ name, mac, running }: Link) => running && name !== "lo" && mac.length === 17;

export class SiblingDevices {
  readonly #core: Core;
  /** The result of the previous search. It still counts, so that one lost broadcast closes no device. */
  #last: { readonly of: string; readonly names: readonly string[] } | undefined;

  constructor(core: Core) {
    this.#core = core;
  }

  /** Updates `Core.siblingDevices`. The caller reconciles the host's tables. */
  async follow(): Promise<void> {
    const core = this.#core;
    const { device = "", address = "", wired = false } = (core.cluster && core.tunnelEnd) ?? {};
    // Neighbour discovery answers only on the device that has the address.
    const own = wired && familyOf(address) === 4 ? core.namespaces.host.rtnl.link(device) : undefined;
    const names = own && isEthernet(own) ? await this.#search(own, address) : [];
    const earlier = this.#last?.of === device ? this.#last.names : [];
    core.siblingDevices = [...new Set([...names, ...earlier])].sort();
    this.#last = { of: device, names };
  }

  async #search(own: Link, address: string): Promise<string[]> {
    const { namespaces, clock, log } = this.#core;
    const { rtnl } = namespaces.host;
    const addrs = rtnl.addrs();
    const gateways = new Set(bridgesOf(this.#core).addrs.map((addr) => addr.address));
    const bridges = new Set(addrs.filter((addr) => gateways.has(addr.address)).map(({ link }) => link));
    const others = [...new Set([attachmentOf(own), ...addrs.map(({ link }) => link)]).difference(bridges)]
      .flatMap((index) => (index !== own.index && rtnl.link(index)) || [])
      // nft has no way to quote an unusual name.
      .filter((link) => isEthernet(link) && link.name !== INGRESS_VETH_NAME && /^[\w.-]+$/.test(link.name));
    if (others.length === 0) return [];
    using ns = currentNetNs();
    const hearing = await devicesHearing(ns, own, address, clock).catch((error): number[] => {
      log.debug("failed to search for other devices on the data path's link", { error: messageOf(error) });
      return [];
    });
    return others
      .filter((link) => hearing.includes(link.index) || attachmentOf(link) === attachmentOf(own))
      .map(({ name }) => name);
  }
}
