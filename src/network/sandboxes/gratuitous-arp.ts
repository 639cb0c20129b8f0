/**
 * Tells the wire of a local network that an address has another MAC now. Whoever talked to its former owner, or to the same container
 * before its restart, would send to the old one for up to 50 seconds. On overlays nobody is told but made to forget: `neighbours.ts`.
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

/** A new pair of devices drops what is sent until the kernel has got round to its carrier. */
const CARRIER_POLL_MS = 5;
const CARRIER_POLLS = 400;

export class GratuitousArp {
  readonly #core: Core;
  readonly #closing = new AbortController();
  /** Bridges on which a MAC was seen that does not follow from its IPv4 address. The others need no word of IPv4. */
  readonly #mixed = new Set<string>();

  constructor(core: Core) {
    this.#core = core;
  }

  /** The endpoint is in the kernel; nobody waits for the telling. */
  joined(sandbox: SandboxState, endpoint: EndpointState): void {
    const spec = this.#core.networks.get(endpoint.networkId)?.spec;
    if (!spec || !hasWire(spec)) return;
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

  /** Also for one that goes: it may have come under another daemon. */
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
    for (let told = 0, polls = 0; told < times && polls < CARRIER_POLLS; ) {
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
        // A question for its own address is what gratuitous ARP is. A packet socket would hold this thread when it is closed.
        open.rtnl.askNeigh(link.index, addresses.ipv4);
        open.rtnl.delNeigh(link.index, addresses.ipv4);
        open.forget();
      }
      if (addresses.ipv6) advertiseIpv6(open.ns, link, addresses.ipv6);
      if (++told < times) await sleep(clock, pauseMs, this.#closing.signal);
    }
  }
}

/** "" for one that is not told. */
interface Addresses {
  readonly ipv4: string;
  readonly ipv6: string;
}

const hasWire = (spec: NetworkSpec): boolean =>
  spec.driver === "bridge" ||
  spec.driver === "macvlan" ||
  (spec.driver === "ipvlan" && parseIpvlan(spec).mode === "l2");
