/** Restores the network at daemon start: loads the state, reopens pinned namespaces, and removes orphaned ones. */
import { parseIp, plainIp } from "../base/net/address.ts";
import { messageOf } from "../base/errors.ts";
import type { Core } from "./core.ts";
import { hasPools } from "./networks/networks.ts";
import { overlayPin } from "./networks/overlays.ts";
import { isHostBehindNat, WIREGUARD_KEY } from "./plan/wireguard.ts";
import { encryptedBy } from "./plan/inputs.ts";
import { overlayKey, type SandboxState, sandboxKey } from "./state.ts";

export class Restore {
  readonly #core: Core;

  constructor(core: Core) {
    this.#core = core;
  }

  /** Loads the state and rebuilds the address leases from the endpoints. */
  load(): void {
    const core = this.#core;
    const pinned = new Set(core.namespaces.pinned());
    for (const network of core.store.networks()) {
      core.networks.set(network.spec.id, network);
      if (hasPools(network.spec)) core.pools.add(network.spec);
      const pin = overlayPin(network.spec.id);
      if (network.spec.driver === "overlay" && pinned.has(pin))
        core.namespaces.ensure(overlayKey(network.spec.id), pin);
    }
    const usesWireguard = () =>
      encryptedBy(core, "wireguard").length > 0 || core.store.wireguardHosts()?.some(isHostBehindNat);
    if (pinned.has(WIREGUARD_KEY) && usesWireguard()) core.namespaces.ensure(WIREGUARD_KEY, WIREGUARD_KEY);
    for (const sandbox of core.store.sandboxes()) this.#adopt(sandbox, pinned);
  }

  #adopt(sandbox: SandboxState, pinned: ReadonlySet<string>): void {
    const core = this.#core;
    const file = sandbox.path?.split("/").at(-1);
    if (file && !pinned.has(file)) {
      // The host rebooted, so only the sandbox's file is left.
      core.store.deleteSandbox(sandbox.id);
      return;
    }
    sandbox.endpoints = sandbox.endpoints.filter((endpoint) => core.networks.has(endpoint.networkId));
    const [first] = sandbox.endpoints;
    // Earlier versions stored no workload identity for network policy. A plain container's is derived here, and the
    // swarm agent supplies a task's.
    if (first?.role === "user" && !first.service) {
      sandbox.policy ??= { workload: { kind: "container", name: first.name }, labels: {} };
    }
    core.sandboxes.set(sandbox.id, sandbox);
    core.hasInherited = true;
    if (file) core.namespaces.ensure(sandboxKey(sandbox.id), file);
    for (const endpoint of sandbox.endpoints) {
      const network = core.networks.get(endpoint.networkId);
      if (!network || !hasPools(network.spec)) continue;
      for (const cidr of [endpoint.ipv4, endpoint.ipv6]) {
        const ip = parseIp(plainIp(cidr));
        if (!ip) continue;
        try {
          core.pools.allocate(network.spec, ip.family, endpoint.id, core.clock.steady(), plainIp(cidr));
        } catch (error) {
          // The endpoint keeps the address. It is not allocated again while its first holder exists.
          core.log.error("an address is leased twice", { address: cidr, sandbox: sandbox.id, error: messageOf(error) });
        }
      }
    }
  }

  #unpin(file: string): void {
    const { log, namespaces } = this.#core;
    try {
      namespaces.unpin(file);
    } catch (error) {
      log.warn("failed to remove an orphaned network namespace; the next start will retry", {
        path: namespaces.pathOf(file),
        error: messageOf(error),
      });
    }
  }

  /**
   * Removes the namespace pins (bind mounts) that belong to no known sandbox or network. Skein owns the whole
   * directory.
   */
  sweepPins(): void {
    const core = this.#core;
    const known = new Set<string>();
    for (const { path } of core.sandboxes.values()) if (path) known.add(path.split("/").at(-1) ?? "");
    for (const { spec } of core.networks.values()) if (spec.driver === "overlay") known.add(overlayPin(spec.id));
    for (const { id } of core.store.unread()) known.add(overlayPin(id));
    if (core.namespaces.find(WIREGUARD_KEY)) known.add(WIREGUARD_KEY);
    for (const file of core.namespaces.pinned()) if (!known.has(file)) this.#unpin(file);
  }
}
