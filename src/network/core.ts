/**
 * The state and the one way from it to the kernel: `settle` computes the plans of the named namespaces and
 * reconciles them. Everything that changes the state ends there.
 */
import { Emitter, KeyedMutex } from "../base/async.ts";
import { createYielder } from "../base/yield.ts";
import { type Clock, systemClock } from "../base/time/clock.ts";
import { messageOf } from "../base/errors.ts";
import type { Logger } from "../base/log.ts";
import { hasFeature } from "../kernel/feature.ts";
import { familyOf } from "../kernel/sockets/inet.ts";
import { readSysctl } from "../kernel/sysctl.ts";
import { Pools } from "./ipam/pools.ts";
import { NetworkIndex } from "./network-index.ts";
import { ingressVethOf, INGRESS_VETH_NAME, INGRESS_VETH_PEER_NAME } from "./plan/ingress-veth.ts";
import { planForTables, planOf } from "./plan/plan.ts";
import type { TunnelEnd } from "./plan/vxlan-filter.ts";
import { type NamespacePlan, DEFAULT_GSO_MAX } from "./plan/types.ts";
import { WIREGUARD_KEY } from "./plan/wireguard.ts";
import { type Discovered, nothingDiscovered, type PlanInputs } from "./plan/inputs.ts";
import { describe, type RepairStep } from "./reconcile/diff.ts";
import { BIG_TABLE, verifyLargeTables } from "./reconcile/nft-verify.ts";
import { VethCleanup, type OuterLink } from "./reconcile/veth-cleanup.ts";
import { Namespaces } from "./reconcile/namespaces.ts";
import { type Comparison, type Drifted, Reconciler } from "./reconcile/reconciler.ts";
import type { Depth } from "./reconcile/snapshot.ts";
import { overlayKey, type SandboxState, type NamespaceKey } from "./state.ts";
import { NetworkStore } from "./store.ts";
import type { ClusterNetworking, NetworkControllerOptions, NetworkEvent } from "./types.ts";

const ETHERNET_MTU = 1500;
/** After a change of tables, until the next daemon would know of it. */
const NOTE_MS = 1_000;

export class Core {
  readonly options: NetworkControllerOptions;
  readonly log: Logger;
  readonly clock: Clock;
  readonly store: NetworkStore;
  readonly namespaces: Namespaces;
  readonly events: Emitter<NetworkEvent>;
  readonly networks = new NetworkIndex();
  readonly sandboxes = new Map<string, SandboxState>();
  /** Sandboxes of an earlier daemon were taken over. */
  hasInherited = false;
  readonly pools = new Pools();
  /** Changes of one sandbox, or of one network, one after another. */
  readonly locks = new KeyedMutex();
  cluster: ClusterNetworking | undefined;
  /** Of the device with the data path address, at most that of Ethernet: hosts with smaller devices are not alone. */
  deviceMtu = ETHERNET_MTU;
  /** See `PlanInputs.pathMtu`. */
  pathMtu = ETHERNET_MTU;
  /** See `PlanInputs.tunnelEnd`. */
  tunnelEnd: TunnelEnd | undefined;
  /** See `PlanInputs.filtersFrames`. */
  filtersFrames = false;
  /** See `PlanInputs.discovered`: set once, when the parts are there that know it. */
  discovered: Discovered = nothingDiscovered;
  /** Called when the host is as planned. `touched`: others may have changed it. */
  hostSettled: (touched: boolean) => Promise<void> = async () => {};
  /** Called when a sandbox is as planned. */
  sandboxSettled: (sandboxId: string) => void = () => {};
  readonly #reconciler: Reconciler;
  readonly #breathe = createYielder();
  /** The leg could not be made: the host and its other networks must not wait for it. */
  #legless = false;
  /** A port was published since the ingress network came. A new daemon knows it by the leg itself. */
  #legWanted: boolean;
  readonly #leaving: VethCleanup;
  #cancelNote: (() => void) | undefined;

  constructor(options: NetworkControllerOptions) {
    this.options = options;
    this.log = options.log;
    this.clock = options.clock ?? systemClock;
    this.store = new NetworkStore(options.stateDir, options.log);
    this.namespaces = new Namespaces(options.netnsDir);
    this.events = new Emitter((error) => options.log.error("network event listener failed", { error }));
    this.#leaving = new VethCleanup(this.clock, (due) => {
      this.#removeLeft(due).catch((error) =>
        this.log.error("failed to remove the veth devices of stopped containers; the periodic resync will retry", {
          error: messageOf(error),
        }),
      );
    });
    this.#reconciler = new Reconciler(this.namespaces, options.log);
    this.#legWanted = this.namespaces.host.rtnl.link(INGRESS_VETH_NAME) !== undefined;
    this.lookAtHost();
  }

  /** What others may change of the host, and plans depend on. */
  lookAtHost(): void {
    this.filtersFrames = bridgeSwitches.some((name) => hostSysctl(name) === "1");
  }

  get world(): PlanInputs {
    const { networks, sandboxes, cluster, discovered, pathMtu, filtersFrames, tunnelEnd } = this;
    const { meshRouting, forwardsAll = false } = this.options;
    const legless = !this.#legWanted || this.#legless || !this.#hasIngress();
    return {
      ...{ networks, sandboxes, cluster, discovered, pathMtu, legless, filtersFrames, tunnelEnd, forwardsAll },
      ...(meshRouting !== undefined && { meshRouting }),
    };
  }

  /** The switch that the host's leg would lead to is there. */
  #hasIngress(): boolean {
    for (const { spec } of this.networks.others())
      if (spec.ingress) return this.namespaces.find(overlayKey(spec.id)) !== undefined;
    return false;
  }

  /** The routing mesh has a port: the host gets its leg in this network, and keeps it as long as the network. */
  async wantLeg(networkId: string): Promise<void> {
    if (this.#legWanted) return;
    this.#legWanted = true;
    // The switch makes both halves.
    await this.settle([overlayKey(networkId)]);
    await this.settle(["host"]);
  }

  /** A network is gone. If it was the ingress network, the next one begins without a leg. */
  forgetLeg(): void {
    this.#legWanted &&= this.#hasIngress();
  }

  /** The host's leg is tried again. */
  retryLeg(): void {
    this.#legless = false;
  }

  planOf(key: NamespaceKey): NamespacePlan | undefined {
    return planOf(this.world, key);
  }

  /** Reconciles these namespaces: those that make devices first. Gives what was done, as text by namespace. */
  async settle(
    keys: Iterable<NamespaceKey>,
    depth: Depth = "quick",
    drifted?: Drifted,
  ): Promise<Map<NamespaceKey, string[]>> {
    const done = new Map<NamespaceKey, string[]>();
    const note = (key: NamespaceKey, steps: readonly RepairStep[]) => {
      if (steps.length > 0) done.set(key, [...(done.get(key) ?? []), ...steps.map(describe)]);
    };
    const ordered = [...new Set(keys)].sort((a, b) => rank(a) - rank(b));
    for (const key of ordered) {
      // A service's change goes to each container of its networks, and the next one waits already.
      if (depth === "tables" && ordered.length > 1) await this.#breathe();
      let steps = await this.#run(key, depth, drifted);
      note(key, steps);
      const plan = steps.some((step) => step.do === "await inner") ? this.planOf(key) : undefined;
      if (!plan) continue;
      for (const outer of this.#reconciler.markBroken(plan, steps))
        note(outer, await this.#run(outer, "quick", drifted));
      steps = await this.#run(key, depth, drifted);
      note(key, steps);
      const lost = steps.filter((step) => step.do === "await inner").map(describe);
      if (lost.length === 0) continue;
      if (key !== "host") throw new Error(`${key}: ${lost.join(", ")}`);
      this.#withoutLeg(lost.join(", "));
      note(key, await this.#run(key, depth, drifted));
    }
    if (ordered[0] === "host" && depth !== "tables") await this.hostSettled(depth !== "change");
    return done;
  }

  /** What `settle` would do in a namespace now; nothing is done. */
  compare(key: NamespaceKey): Promise<Comparison | undefined> {
    return this.#reconciler.compare(key, () => this.planOf(key));
  }

  /** First of a pass: nobody waits for this namespace meanwhile. */
  async lookIntoLarge(key: NamespaceKey): Promise<void> {
    const open = this.namespaces.find(key);
    const isLarge = open && [...open.loaded.values()].some(({ table }) => table.body.length > BIG_TABLE);
    if (isLarge) await verifyLargeTables(open);
  }

  /** Outer halves of pairs are left to the kernel. To be disposed of when the namespace of the inner halves has ended. */
  letGo(links: readonly OuterLink[]): Disposable {
    for (const { key, name } of links) this.#reconciler.letGo(key, name);
    return { [Symbol.dispose]: () => this.#leaving.add(links) };
  }

  /** Ends the namespace of an overlay network, or what lies below some; `file` is its pin. */
  endOverlay(key: NamespaceKey, file: string): Promise<void> {
    return this.#reconciler.end(key, async ({ rtnl }) => {
      // A namespace ends some time after its last user; until then its tunnel would keep the network's number busy, or its port.
      // The host's leg would stay under the name that the next ingress network's leg wants.
      for (const link of rtnl.links()) {
        const busy = link.kind === "vxlan" || link.kind === "wireguard" || link.name === INGRESS_VETH_PEER_NAME;
        if (busy) await rtnl.delLink(link.index);
      }
      this.namespaces.destroy(key, file);
    });
  }

  /** Does now what was put off. */
  sweep(): Promise<void> {
    return this.#removeLeft(this.#leaving.take());
  }

  async #removeLeft(links: readonly OuterLink[]): Promise<void> {
    for (const { key, name } of links) this.#reconciler.expect(key, name);
    await this.settle([...new Set(links.map(({ key }) => key))]);
  }

  close(): void {
    this.#leaving[Symbol.dispose]();
    if (this.#cancelNote) this.#noteTables();
    this.namespaces[Symbol.dispose]();
  }

  async #run(key: NamespaceKey, depth: Depth, drifted?: Drifted): Promise<RepairStep[]> {
    const plan = () =>
      depth === "tables" ? planForTables(this.world, key, this.namespaces.find(key)?.applied) : this.planOf(key);
    const run = async () => {
      const steps = await this.#reconciler.run(key, plan, depth, drifted);
      if (steps.some((step) => step.do === "load table" || step.do === "delete table")) this.#noteLater();
      if (key.startsWith("sandbox/")) this.sandboxSettled(key.slice("sandbox/".length));
      return steps;
    };
    try {
      return await run();
    } catch (error) {
      // The leg may be what was in the way; all else is tried without it.
      if (!key.startsWith("overlay/") || !ingressVethOf(this.world)) throw error;
      this.#withoutLeg(messageOf(error));
      return run();
    }
  }

  /** Changes nftables of the host in what is no plan's: nobody else did it. */
  runOnHost(script: string): void {
    const { host } = this.namespaces;
    host.aboutToChange();
    host.nft.run(script);
    host.forget();
    this.#noteLater();
  }

  #noteLater(): void {
    this.#cancelNote ??= this.clock.after(NOTE_MS, () => this.#noteTables());
  }

  #noteTables(): void {
    this.#cancelNote?.();
    this.#cancelNote = undefined;
    try {
      this.namespaces.noteTables();
    } catch (error) {
      this.log.warn("failed to write the nftables checkpoint; the next start will reload all tables", {
        error: messageOf(error),
      });
    }
  }

  #withoutLeg(error: string): void {
    this.#legless = true;
    this.log.error("failed to create the host's ingress veth; published ports go through ingress_sbox", {
      error,
    });
  }

  /** Looks where the data path leads now. `measured`: what the paths to the other hosts allow. */
  measurePath(measured = Number.POSITIVE_INFINITY): void {
    const { rtnl } = this.namespaces.host;
    const { cluster } = this;
    const own = rtnl.addrs();
    // Behind address translation the others are told an address that this host has not: it uses the one that gossip uses.
    const told = cluster?.dataPathAddress ?? "";
    const on = [told, cluster?.bindAddress]
      .map((address) => own.find((addr) => addr.address === address && familyOf(address) === familyOf(told)))
      .find((addr) => addr !== undefined);
    const device = on && rtnl.link(on.link);
    const wired = device?.name !== "lo" && device?.kind !== "dummy";
    const gsoMax = device?.gsoMax?.[familyOf(told)] ?? DEFAULT_GSO_MAX;
    const isBig = wired && gsoMax > DEFAULT_GSO_MAX && hasFeature("bigTcpInVxlan");
    this.tunnelEnd = on && {
      address: on.address,
      wired,
      ...(device && { device: device.name }),
      ...(isBig && { gsoMax }),
    };
    this.deviceMtu = Math.min(ETHERNET_MTU, device?.mtu ?? ETHERNET_MTU);
    this.pathMtu = Math.min(this.deviceMtu, measured);
  }
}

const bridgeSwitches = ["net.bridge.bridge-nf-call-iptables", "net.bridge.bridge-nf-call-ip6tables"];

/** Undefined where this kernel has no such setting. */
function hostSysctl(key: string): string | undefined {
  try {
    return readSysctl(key);
  } catch {
    return undefined;
  }
}

const rank = (key: NamespaceKey): number =>
  key === "host" ? 0 : key === WIREGUARD_KEY ? 1 : key.startsWith("overlay/") ? 2 : 3;
