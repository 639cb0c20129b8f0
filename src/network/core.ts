/**
 * Holds the network state and the only path from it to the kernel: `settle` plans the given namespaces and reconciles
 * them. Every state change ends in that call.
 */
import { Emitter, KeyedMutex } from "../base/async.ts";
import { createYielder } from "../base/yield.ts";
import { type Clock, systemClock } from "../base/time/clock.ts";
import { hostDistribution } from "../base/distribution.ts";
import { messageOf, SkeinError } from "../base/errors.ts";
import type { Logger } from "../base/log.ts";
import { hasKernelFeature } from "../kernel/feature.ts";
import { familyOf } from "../kernel/sockets/inet.ts";
import { readSysctl } from "../kernel/sysctl.ts";
import { encryptionOf } from "./drivers/overlay.ts";
import { Pools } from "./ipam/pools.ts";
import { NetworkIndex } from "./network-index.ts";
import { INGRESS_VETH_NAME, INGRESS_VETH_PEER_NAME, ingressVethOf } from "./plan/ingress-veth.ts";
import { planForTables, planOf } from "./plan/plan.ts";
import type { TunnelEnd } from "./plan/vxlan-filter.ts";
import { DEFAULT_GSO_MAX, type NamespacePlan } from "./plan/types.ts";
import { WIREGUARD_KEY } from "./plan/wireguard.ts";
import { type Discovered, nothingDiscovered, type PlanInputs } from "./plan/inputs.ts";
import { describeRepairStep, type RepairStep } from "./reconcile/diff.ts";
import { BIG_TABLE, verifyLargeTables } from "./reconcile/nft-verify.ts";
import { type OuterLink, VethCleanup } from "./reconcile/veth-cleanup.ts";
import { Namespaces } from "./reconcile/namespaces.ts";
import { type Comparison, type Drifted, Reconciler } from "./reconcile/reconciler.ts";
import type { Depth } from "./reconcile/snapshot.ts";
import { type NamespaceKey, overlayKey, type SandboxState } from "./state.ts";
import { remedyOf } from "./remedies.ts";
import { NetworkStore } from "./store.ts";
import type {
  Capability,
  ClusterNetworking,
  MissingCapability,
  NetworkControllerOptions,
  NetworkEvent,
} from "./types.ts";
import { tableId } from "./plan/nft-table.ts";

const ETHERNET_MTU = 1500;
/** Delay between an nftables change and writing the checkpoint for the next daemon. */
const CHECKPOINT_DELAY_MS = 1_000;

export class Core {
  readonly options: NetworkControllerOptions;
  readonly log: Logger;
  readonly clock: Clock;
  readonly store: NetworkStore;
  readonly namespaces: Namespaces;
  readonly events: Emitter<NetworkEvent>;
  readonly networks = new NetworkIndex();
  readonly sandboxes = new Map<string, SandboxState>();
  /** Whether sandboxes of a previous daemon were adopted. */
  hasInherited = false;
  readonly pools = new Pools();
  /** Serializes changes per sandbox and per network. */
  readonly locks = new KeyedMutex();
  cluster: ClusterNetworking | undefined;
  /**
   * The MTU of the device with the data path address, capped at Ethernet's because other hosts may have smaller
   * devices.
   */
  deviceMtu = ETHERNET_MTU;
  /** See `PlanInputs.pathMtu`. */
  pathMtu = ETHERNET_MTU;
  /** See `PlanInputs.tunnelEnd`. */
  tunnelEnd: TunnelEnd | undefined;
  /** See `TunnelEnd.siblings`. */
  siblingDevices: readonly string[] = [];
  /** See `PlanInputs.filtersFrames`. */
  filtersFrames = false;
  /** See `PlanInputs.isDenialPolicy`. */
  isDenialPolicy = false;
  /** See `PlanInputs.discovered`. Set once, after the components that provide it exist. */
  discovered: Discovered = nothingDiscovered;
  /** Why this host cannot do something; see `support/capabilities.ts`. */
  missing: (capability: Capability) => MissingCapability | undefined = () => undefined;
  /** Called after the host was reconciled. `touched` means that another program may have changed the host's network. */
  hostSettled: (touched: boolean) => Promise<void> = async () => {};
  /** Called after a sandbox was reconciled. */
  sandboxSettled: (sandboxId: string) => void = () => {};
  /** Called after a table that another program had removed or changed was loaded again. */
  tablesRepaired: (key: NamespaceKey) => void = () => {};
  readonly #reconciler: Reconciler;
  readonly #yield = createYielder();
  /**
   * Whether creating the ingress veth (`plan/ingress-veth.ts`) failed. Plans then omit it, so that it does not block
   * the host and its other networks.
   */
  #ingressVethFailed = false;
  /**
   * A port has been published since the ingress network was created. After a restart this is inferred from the veth's
   * existence.
   */
  #ingressVethNeeded: boolean;
  #isRemovingWireguard = false;
  readonly #leaving: VethCleanup;
  #cancelCheckpoint: (() => void) | undefined;

  constructor(options: NetworkControllerOptions) {
    this.options = options;
    this.log = options.log;
    this.clock = options.clock ?? systemClock;
    this.store = new NetworkStore(options.stateDir, options.log);
    this.namespaces = new Namespaces(options.netnsDir, this.clock);
    this.events = new Emitter((error) => options.log.error("network event listener failed", { error }));
    this.#leaving = new VethCleanup(this.clock, (due) => {
      this.#removeLeft(due).catch((error) =>
        this.log.error("failed to remove the veth devices of stopped containers; the periodic resync will retry", {
          error: messageOf(error),
        }),
      );
    });
    this.#reconciler = new Reconciler(this.namespaces, options.log);
    this.#ingressVethNeeded = this.namespaces.host.rtnl.link(INGRESS_VETH_NAME) !== undefined;
    this.readHostSettings();
  }

  /** Throws unless this host has the capability. */
  require(capability: Capability): void {
    const missing = this.missing(capability);
    if (missing) throw new SkeinError("notImplemented", `${missing.text}. ${remedyOf(missing, hostDistribution())}`);
  }

  /** Reads the host settings that plans depend on and that other programs may change. */
  readHostSettings(): void {
    this.filtersFrames = bridgeSysctls.some((name) => hostSysctl(name) === "1");
  }

  get world(): PlanInputs {
    const { networks, sandboxes, cluster, discovered, pathMtu, filtersFrames, tunnelEnd, isDenialPolicy } = this;
    const { meshRouting, forwardsAll = false } = this.options;
    const withoutIngressVeth = !this.#ingressVethNeeded || this.#ingressVethFailed || !this.#hasIngress();
    return {
      networks,
      sandboxes,
      cluster,
      discovered,
      pathMtu,
      withoutIngressVeth,
      filtersFrames,
      tunnelEnd,
      forwardsAll,
      isDenialPolicy,
      ...(meshRouting !== undefined && { meshRouting }),
    };
  }

  /** Whether the ingress network's namespace, to which the ingress veth connects, exists. */
  #hasIngress(): boolean {
    for (const { spec } of this.networks.others())
      if (spec.ingress) return this.namespaces.find(overlayKey(spec.id)) !== undefined;
    return false;
  }

  /** Creates the ingress veth when the routing mesh gets a port. It stays for the lifetime of the network. */
  async ensureIngressVeth(networkId: string): Promise<void> {
    if (this.#ingressVethNeeded) return;
    this.#ingressVethNeeded = true;
    // The overlay's plan creates both ends.
    await this.settle([overlayKey(networkId)]);
    await this.settle(["host"]);
  }

  /** Called when a network was removed. A new ingress network starts without an ingress veth. */
  forgetIngressVeth(): void {
    this.#ingressVethNeeded &&= this.#hasIngress();
  }

  /** Allows another attempt to create the ingress veth. */
  retryIngressVeth(): void {
    this.#ingressVethFailed = false;
  }

  planOf(key: NamespaceKey): NamespacePlan | undefined {
    return planOf(this.world, key);
  }

  /**
   * Reconciles the namespaces, starting with those that create devices. Returns the applied steps as text, by
   * namespace.
   */
  async settle(
    keys: Iterable<NamespaceKey>,
    depth: Depth = "quick",
    drifted?: Drifted,
  ): Promise<Map<NamespaceKey, string[]>> {
    const done = new Map<NamespaceKey, string[]>();
    const note = (key: NamespaceKey, steps: readonly RepairStep[]) => {
      if (steps.length > 0) done.set(key, [...(done.get(key) ?? []), ...steps.map(describeRepairStep)]);
    };
    const all = new Set(keys);
    if (all.values().some((key) => this.#lacksUnderlay(key))) all.add(WIREGUARD_KEY);
    const ordered = [...all].sort((a, b) => rank(a) - rank(b));
    for (const key of ordered) {
      // Yield to the event loop: a service change touches every container on its networks, and more changes may be
      // queued.
      if (depth === "tables" && ordered.length > 1) await this.#yield();
      if (key === WIREGUARD_KEY) await this.#followWireguard();
      let steps = await this.#run(key, depth, drifted);
      note(key, steps);
      const plan = steps.some((step) => step.do === "await inner") ? this.planOf(key) : undefined;
      if (!plan) continue;
      for (const outer of this.#reconciler.markBroken(plan, steps))
        note(outer, await this.#run(outer, "quick", drifted));
      steps = await this.#run(key, depth, drifted);
      note(key, steps);
      const lost = steps.filter((step) => step.do === "await inner").map(describeRepairStep);
      if (lost.length === 0) continue;
      if (key !== "host") throw new Error(`${key}: ${lost.join(", ")}`);
      this.#disableIngressVeth(lost.join(", "));
      note(key, await this.#run(key, depth, drifted));
    }
    if (ordered[0] === "host" && depth !== "tables") await this.hostSettled(depth !== "change");
    return done;
  }

  /** Whether this is an overlay whose tunnel belongs in the WireGuard namespace, and that is not ready. */
  #lacksUnderlay(key: NamespaceKey): boolean {
    const network = key.startsWith("overlay/") && this.networks.get(key.slice("overlay/".length));
    if (!network || encryptionOf(network.spec) !== "wireguard") return false;
    return this.#isRemovingWireguard || !this.namespaces.find(WIREGUARD_KEY)?.plans.applied;
  }

  /**
   * Creates or removes the WireGuard namespace, which exists while any network needs it. A network that arrives during
   * the removal waits for it, and gets a new namespace.
   */
  #followWireguard(): Promise<void> {
    return this.locks.run(WIREGUARD_KEY, async () => {
      const isOpen = this.namespaces.find(WIREGUARD_KEY) !== undefined;
      const isNeeded = this.discovered.wireguard() !== undefined;
      if (isNeeded && !isOpen) this.namespaces.ensure(WIREGUARD_KEY, WIREGUARD_KEY);
      if (isNeeded || !isOpen) return;
      this.#isRemovingWireguard = true;
      try {
        await this.destroyOverlay(WIREGUARD_KEY, WIREGUARD_KEY);
      } finally {
        this.#isRemovingWireguard = false;
      }
    });
  }

  /** Dry run of `settle` for one namespace. */
  compare(key: NamespaceKey): Promise<Comparison | undefined> {
    return this.#reconciler.compare(key, () => this.planOf(key));
  }

  /** Verifies large tables at the start of a resync, without holding the namespace's lock. */
  async verifyLargeTablesOf(key: NamespaceKey): Promise<void> {
    const open = this.namespaces.find(key);
    const isLarge = open && [...open.loaded.values()].some(({ table }) => table.body.length > BIG_TABLE);
    if (!isLarge) return;
    open.aboutToChange();
    await verifyLargeTables(open);
  }

  /**
   * Leaves the removal of outer veth ends to the kernel. Dispose of the result after destroying the namespace of the
   * inner ends.
   */
  leaveToKernel(links: readonly OuterLink[]): Disposable {
    for (const { key, name } of links) this.#reconciler.leaveToKernel(key, name);
    return { [Symbol.dispose]: () => this.#leaving.add(links) };
  }

  /** Destroys an overlay's namespace or the WireGuard namespace. `file` is its pin. */
  destroyOverlay(key: NamespaceKey, file: string): Promise<void> {
    return this.#reconciler.end(key, async ({ rtnl }) => {
      // The kernel frees a namespace asynchronously. Until then its tunnel would hold the VNI or the port, and the
      // ingress veth would hold the name that the next ingress network needs.
      for (const link of rtnl.links()) {
        const busy = link.kind === "vxlan" || link.kind === "wireguard" || link.name === INGRESS_VETH_PEER_NAME;
        if (busy) await rtnl.delLink(link.index);
      }
      this.namespaces.destroy(key, file);
    });
  }

  /** Runs the deferred veth cleanup now. */
  sweep(): Promise<void> {
    return this.#removeLeft(this.#leaving.take());
  }

  async #removeLeft(links: readonly OuterLink[]): Promise<void> {
    for (const { key, name } of links) this.#reconciler.expect(key, name);
    await this.settle([...new Set(links.map(({ key }) => key))]);
  }

  close(): void {
    this.#leaving[Symbol.dispose]();
    if (this.#cancelCheckpoint) this.writeCheckpoint();
    this.namespaces[Symbol.dispose]();
  }

  async #run(key: NamespaceKey, depth: Depth, drifted?: Drifted): Promise<RepairStep[]> {
    let before: NamespacePlan["tables"] | undefined;
    // The reconciler calls this under the namespace's lock, so `before` holds the tables from just before this run.
    const plan = () => {
      const applied = this.namespaces.find(key)?.plans.applied;
      before = applied?.tables;
      return depth === "tables" ? planForTables(this.world, key, applied) : this.planOf(key);
    };
    const run = async () => {
      const steps = await this.#reconciler.run(key, plan, depth, drifted);
      const wasAltered = (step: RepairStep) =>
        step.do === "load table" &&
        before?.some((table) => tableId(table) === tableId(step.table) && table.body !== step.had);
      if (steps.some(wasAltered)) this.tablesRepaired(key);
      if (steps.some((step) => step.do === "load table" || step.do === "delete table")) this.#scheduleCheckpoint();
      if (key.startsWith("sandbox/")) this.sandboxSettled(key.slice("sandbox/".length));
      return steps;
    };
    try {
      return await run();
    } catch (error) {
      // The ingress veth may have caused the failure, so retry without it.
      if (!key.startsWith("overlay/") || !ingressVethOf(this.world)) throw error;
      this.#disableIngressVeth(messageOf(error));
      return run();
    }
  }

  /** Runs an nftables script on the host, outside any plan, without it counting as drift. */
  runOnHost(script: string): void {
    const { host } = this.namespaces;
    host.aboutToChange();
    host.nft.run(script);
    host.forget();
    this.#scheduleCheckpoint();
  }

  #scheduleCheckpoint(): void {
    this.#cancelCheckpoint ??= this.clock.after(CHECKPOINT_DELAY_MS, () => this.writeCheckpoint());
  }

  writeCheckpoint(): void {
    this.#cancelCheckpoint?.();
    this.#cancelCheckpoint = undefined;
    try {
      this.namespaces.writeCheckpoint();
    } catch (error) {
      this.log.warn("failed to write the nftables checkpoint; the next start will reload all tables", {
        error: messageOf(error),
      });
    }
  }

  #disableIngressVeth(error: string): void {
    this.#ingressVethFailed = true;
    this.log.error("failed to create the host's ingress veth; published ports go through ingress_sbox", {
      error,
    });
  }

  /**
   * Updates the tunnel endpoint and the MTU of the data path. `measured` is the smallest path MTU to the other hosts.
   */
  measurePath(measured = Number.POSITIVE_INFINITY): void {
    const { rtnl } = this.namespaces.host;
    const { cluster } = this;
    const own = rtnl.addrs();
    // Behind NAT the advertised address is not local, so the host uses the address that gossip uses.
    const advertised = cluster?.dataPathAddress ?? "";
    const on = [advertised, cluster?.bindAddress]
      .map((address) => own.find((addr) => addr.address === address && familyOf(address) === familyOf(advertised)))
      .find((addr) => addr !== undefined);
    const device = on && rtnl.link(on.link);
    const wired = device?.name !== "lo" && device?.kind !== "dummy";
    const gsoMax = device?.gsoMax?.[familyOf(advertised)] ?? DEFAULT_GSO_MAX;
    const isBig = wired && gsoMax > DEFAULT_GSO_MAX && hasKernelFeature("bigTcpInVxlan");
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

const bridgeSysctls = ["net.bridge.bridge-nf-call-iptables", "net.bridge.bridge-nf-call-ip6tables"];

/** Returns undefined if the kernel lacks the sysctl. */
function hostSysctl(key: string): string | undefined {
  try {
    return readSysctl(key);
  } catch {
    return undefined;
  }
}

const rank = (key: NamespaceKey): number =>
  key === "host" ? 0 : key === WIREGUARD_KEY ? 1 : key.startsWith("overlay/") ? 2 : 3;
