/**
 * Sends gratuitous ARP and unsolicited neighbour advertisements on local networks when an address gets a new MAC. Peers
 * of the previous owner, or of the container before its restart, would otherwise use the old MAC for up to 50 seconds.
 * Overlays flush the stale entries instead (`neighbours.ts`).
 */
import { macOf, parseIp, plainIp } from "../../base/net/address.ts";
import { sleep } from "../../base/time/clock.ts";
import { messageOf } from "../../base/errors.ts";
import { advertiseIpv6 } from "../../kernel/sockets/neighbor-advert.ts";
import type { Core } from "../core.ts";
import { advertisingOf } from "../drivers/advertising.ts";
import { parseIpvlan } from "../drivers/macvlan.ts";
import { type EndpointState, type SandboxState, sandboxKey } from "../state.ts";
import type { NetworkSpec } from "../types.ts";

/** A new veth pair drops packets until the kernel has brought its carrier up. */
const CARRIER_POLL_MS = 5;
const CARRIER_POLLS = 400;

export class GratuitousArp {
  readonly #core: Core;
  readonly #closing = new AbortController();
  /** Bridges that have had a MAC not derived from its IPv4 address. The others need no IPv4 announcement. */
  readonly #mixed = new Set<string>();

  constructor(core: Core) {
    this.#core = core;
  }

  /** Announces a new endpoint in the background. */
  joined(sandbox: SandboxState, endpoint: EndpointState): void {
    const spec = this.#core.networks.get(endpoint.networkId)?.spec;
    if (!spec || !hasL2Segment(spec)) return;
    this.note(endpoint);
    const ipv4 = spec.driver !== "bridge" || this.#mixed.has(spec.id) ? plainIp(endpoint.ipv4) : "";
    const ipv6 = plainIp(endpoint.ipv6);
    if (!ipv4 && !ipv6) return;
    this.#repeat(sandbox, endpoint, spec, { ipv4, ipv6 }).catch((error) => {
      if (this.#closing.signal.aborted) return;
      this.#core.log.debug("failed to send a gratuitous ARP or neighbour advertisement", {
        sandbox: sandbox.id,
        error: messageOf(error),
      });
    });
  }

  /** Records a custom MAC. Also call it on removal, because the endpoint may have joined under a previous daemon. */
  note({ networkId, ipv4, mac }: EndpointState): void {
    if (this.#core.networks.get(networkId)?.spec.driver !== "bridge") return;
    const ip = parseIp(plainIp(ipv4));
    if (ip && mac !== macOf(ip)) this.#mixed.add(networkId);
  }

  forget(networkId: string): void {
    this.#mixed.delete(networkId);
  }

  close(): void {
    this.#closing.abort();
  }

  async #repeat(
    sandbox: SandboxState,
    endpoint: EndpointState,
    spec: NetworkSpec,
    addresses: Addresses,
  ): Promise<void> {
    const { clock, namespaces } = this.#core;
    const { times, pauseMs } = advertisingOf(spec.options);
    for (let sent = 0, polls = 0; sent < times && polls < CARRIER_POLLS;) {
      const open = sandbox.endpoints.includes(endpoint) ? namespaces.find(sandboxKey(sandbox.id)) : undefined;
      const link = open?.rtnl.link(endpoint.ifName);
      if (!open?.ns || !link) return;
      if (!link.running || (endpoint.outerName && !namespaces.host.rtnl.link(endpoint.outerName)?.running)) {
        polls++;
        await sleep(clock, CARRIER_POLL_MS, this.#closing.signal);
        continue;
      }
      if (addresses.ipv4) {
        open.aboutToChange();
        // Gratuitous ARP is a request for one's own address, so the kernel can send it. A packet socket would block the
        // event loop when it is closed.
        open.rtnl.solicitNeigh(link.index, addresses.ipv4);
        open.rtnl.delNeigh(link.index, addresses.ipv4);
        open.forget();
      }
      if (addresses.ipv6) advertiseIpv6(open.ns, link, addresses.ipv6);
      if (++sent < times) await sleep(clock, pauseMs, this.#closing.signal);
    }
  }
}

/** The addresses to announce; "" skips a family. */
interface Addresses {
  readonly ipv4: string;
  readonly ipv6: string;
}

const hasL2Segment = (spec: NetworkSpec): boolean =>
  spec.driver === "bridge" ||
  spec.driver === "macvlan" ||
  (spec.driver === "ipvlan" && parseIpvlan(spec).mode === "l2");
