/**
 * Handles the side effects of an endpoint joining, changing activity and leaving: the daemon's servers inside the
 * sandbox, gossip announcements, and the local DNS records and load balancers. `sandboxes/sandboxes.ts` manages the
 * endpoint itself.
 */
import { messageOf } from "../base/errors.ts";
import type { Core } from "./core.ts";
import type { Proxies } from "./datapath/proxies.ts";
import type { GossipCluster } from "./discovery/cluster.ts";
import type { SandboxDns } from "./dns/sandbox-dns.ts";
import type { Propagation } from "./propagation.ts";
import type { GratuitousArp } from "./sandboxes/gratuitous-arp.ts";
import type { Neighbours } from "./sandboxes/neighbours.ts";
import { type Activity, type EndpointState, type SandboxState, sandboxKey } from "./state.ts";
import type { TaskGeneration } from "./types.ts";

export interface EndpointLifecycleParts {
  readonly core: Core;
  readonly cluster: GossipCluster;
  readonly propagation: Propagation;
  readonly names: SandboxDns;
  readonly neighbours: Neighbours;
  readonly advertiser: GratuitousArp;
  readonly proxies: Proxies;
  /** Returns a sandbox by ID, or throws a notFound error. */
  readonly sandbox: (id: string) => SandboxState;
  /** Called when a network's last endpoint may have been removed. */
  readonly emptied: (networkId: string) => Promise<void>;
}

const isListed = ({ activity, isStarting }: SandboxState): boolean => activity !== "inactive" || isStarting === true;

export class EndpointLifecycle {
  readonly #parts: EndpointLifecycleParts;

  constructor(parts: EndpointLifecycleParts) {
    this.#parts = parts;
  }

  /** Starts the daemon's servers inside a sandbox, before its tables point to them. */
  async serve(sandbox: SandboxState): Promise<void> {
    await this.#parts.names.ensure(sandbox);
    await this.#parts.proxies.ensure(sandbox);
  }

  /** Called after an endpoint was created in the kernel. */
  async joined(sandbox: SandboxState, endpoint: EndpointState): Promise<void> {
    const { core, cluster, propagation, neighbours, advertiser } = this.#parts;
    advertiser.joined(sandbox, endpoint);
    if (core.networks.get(endpoint.networkId)?.spec.driver === "overlay") {
      neighbours.follow(endpoint.networkId);
      cluster.publish(sandbox, endpoint);
    }
    if (!isListed(sandbox)) return;
    cluster.announce(sandbox, endpoint);
    await propagation.changed(endpoint.networkId, "endpoints");
  }

  /** Called before an endpoint is removed. */
  leaving(endpoint: EndpointState): void {
    this.#parts.advertiser.note(endpoint);
    this.#parts.cluster.own.withdraw(endpoint);
  }

  /** Called after an endpoint was removed. The follow-up work runs in the background. */
  left(sandbox: SandboxState, { networkId }: EndpointState): void {
    const { core, emptied, names, propagation } = this.#parts;
    if (core.sandboxes.get(sandbox.id) === sandbox) names.update(sandbox);
    const follow = async () => {
      if (isListed(sandbox)) await propagation.changed(networkId, "endpoints");
      await emptied(networkId);
    };
    follow().catch((error) =>
      core.log.error("failed to update DNS and load balancers after a container left a network", {
        network: networkId,
        error: messageOf(error),
      }),
    );
  }

  async sandboxGone({ id }: SandboxState): Promise<void> {
    this.#parts.proxies.stop(id);
    await this.#parts.names.stop(id);
  }

  /** Sets whether the sandbox takes connections; see `NetworkController.setActivity`. */
  setActivity(sandboxId: string, activity: Activity | "starting", generation?: TaskGeneration): Promise<void> {
    const { cluster } = this.#parts;
    return this.#change(sandboxId, (sandbox) => {
      if (activity === "starting") {
        if (isListed(sandbox)) return undefined;
        sandbox.isStarting = true;
        return (endpoint) => cluster.announce(sandbox, endpoint);
      }
      let isChanged = sandbox.activity !== activity || sandbox.isStarting === true;
      sandbox.activity = activity;
      delete sandbox.isStarting;
      for (const endpoint of sandbox.endpoints) {
        if (!generation || !endpoint.service || endpoint.service.generation) continue;
        endpoint.service = { ...endpoint.service, generation };
        isChanged = true;
      }
      if (!isChanged) return undefined;
      return (endpoint) => cluster.announce(sandbox, endpoint);
    });
  }

  rename(sandboxId: string, name: string): Promise<void> {
    const { cluster } = this.#parts;
    return this.#change(sandboxId, (sandbox) => {
      for (const endpoint of sandbox.endpoints) if (endpoint.role === "user") endpoint.name = name;
      return (endpoint) => {
        // Withdraw and announce again, as Docker does: an update would not remove the old name.
        cluster.own.activity(endpoint, "inactive");
        cluster.announce(sandbox, endpoint);
      };
    });
  }

  /**
   * Changes a sandbox under its lock, and then stores and announces the result. `change` mutates the state and returns
   * a function that announces each endpoint, or undefined if there is nothing to announce.
   */
  async #change(
    sandboxId: string,
    change: (sandbox: SandboxState) => ((endpoint: EndpointState) => void) | undefined,
  ): Promise<void> {
    const { core, propagation } = this.#parts;
    await core.locks.run(sandboxKey(sandboxId), async () => {
      const sandbox = this.#parts.sandbox(sandboxId);
      const announce = change(sandbox);
      if (!announce) return;
      core.store.saveSandbox(sandbox);
      for (const endpoint of sandbox.endpoints) announce(endpoint);
      for (const { networkId } of sandbox.endpoints) await propagation.changed(networkId, "endpoints");
    });
  }
}
