/**
 * Checks the data paths: whether overlay traffic reaches each of the other hosts. This file connects the periodic check
 * (`monitor.ts`) and the on-demand survey (`survey.ts`) to this host's networks, sockets and gossip.
 */
import { plainIp } from "../../base/net/address.ts";
import type { PortProbeRequest } from "../../base/net/port-probe.ts";
import { GOSSIP_PORT, probePort } from "../../base/net/tcp-probe.ts";
import type { Gossip } from "../../gossip/types.ts";
import { type EchoSocket, echoSocket } from "../../kernel/sockets/icmp-probe.ts";
import type { Core } from "../core.ts";
import type { GossipCluster } from "../discovery/cluster.ts";
import { hostDialer } from "../discovery/tunnel.ts";
import { parseOverlay } from "../drivers/overlay.ts";
import type { DataPath, DataPathView, ForwardingCheck, PortInfo, SurveyedPath } from "../inspect/types.ts";
import { INGRESS_SANDBOX_ID, lbSandboxId, overlayKey, sandboxKey } from "../state.ts";
import { DirectionCheck } from "./direction.ts";
import { dataPathOf, PathMonitor } from "./monitor.ts";
import { countLoss } from "./packet-loss.ts";
import type { OverlayEnd, PeerProbes } from "./peer-probes.ts";
import type { PortProbes } from "./port-probes.ts";
import { isLossy, type PacketLoss, type TcpExchange } from "../trace/protocol.ts";
import { type LocalEnd, onePer, pathKey, type PathTarget, targetsOn } from "./targets.ts";

/** The most paths that one survey probes. */
const MAX_SURVEYED = 64;

export class DataPaths implements DataPathView {
  readonly #core: Core;
  readonly #cluster: GossipCluster;
  readonly #direction: DirectionCheck;
  readonly #monitor: PathMonitor;
  #gossip: Gossip | undefined;
  /** The probes that need a peer's help. Their module is loaded on first use. */
  #probes: Promise<PeerProbes> | undefined;
  #portProbes: Promise<PortProbes> | undefined;
  #cached: { readonly ends: string; readonly targets: readonly PathTarget[] } | undefined;

  constructor(core: Core, cluster: GossipCluster) {
    this.#core = core;
    this.#cluster = cluster;
    const { clock, log } = core;
    const common = {
      clock,
      open: (networkId: string, to: string) => this.#open(networkId, to),
      isAlive: (node: string) => this.#isAlive(node),
    };
    this.#direction = new DirectionCheck({
      ...common,
      isProgrammed: (networkId, { address, mac }) =>
        core.namespaces
          .find(overlayKey(networkId))
          ?.plans.applied?.neighs.some((entry) => entry.address === address && entry.mac === mac) ?? false,
      accepts: async ({ node, nodeAddress }) =>
        (await probePort(nodeAddress, GOSSIP_PORT, hostDialer(core))) === "accepted" && !cluster.isSuspended(node),
      send: (node, payload) => cluster.gossip?.send(node, payload),
    });
    this.#monitor = new PathMonitor({
      ...common,
      log,
      targets: () => this.#targets(),
      check: (target, mayGuess, signal) => this.#direction.check(target, mayGuess, signal),
      changed: (path, isWatched) => {
        if (path.blocked) log.warn("the data path to a host is blocked", { ...path });
        else if (isWatched) log.info("the data path to a host works again", { ...path });
        core.events.emit({ kind: "dataPath", path });
      },
    });
  }

  /** Subscribes to the current gossip instance. Call whenever gossip may have started or stopped. */
  attach(): void {
    const { gossip } = this.#cluster;
    if (gossip === this.#gossip) return;
    this.#gossip = gossip;
    gossip?.onMessage((payload, node) => {
      if (!Buffer.from(payload).toString("utf8").startsWith('{"probe')) this.#direction.receive(payload, node);
      else void this.#peerProbes().then((probes) => probes.receive(payload, node));
    });
    this.changed();
  }

  /** Call when the records of a network changed. */
  changed(): void {
    this.#cached = undefined;
    this.#monitor.wake();
  }

  readonly count = (): number => this.#monitor.size;

  readonly blocked = (): DataPath[] => (this.#core.cluster ? this.#monitor.blocked() : []);

  readonly survey = async (): Promise<{ paths: SurveyedPath[]; total: number }> => {
    const { surveyPath } = await import("./survey.ts");
    const alive = this.#allTargets(this.#ends()).filter(({ node }) => this.#isAlive(node));
    const all = onePer((target) => `${pathKey(target)} ${target.local.mtu}`, alive);
    // Each node begins with the hosts after its own, so that together they cover every host.
    const own = this.#core.cluster?.dataPathAddress ?? "";
    const sorted = all.toSorted((a, b) => Number(a.host < own) - Number(b.host < own) || (a.host < b.host ? -1 : 1));
    const examine = async (target: PathTarget): Promise<SurveyedPath> => {
      const loss = await this.#countLoss(target);
      // Skip the MTU search on a lossy path, where random losses would look like a size limit.
      if (loss && isLossy(loss)) return { ...dataPathOf(target), state: "ok", mtu: target.local.mtu, loss };
      const path = await surveyPath(this.#monitor, target);
      const tcp = path.state === "ok" && !path.largest ? await (await this.#peerProbes()).exchange(target) : undefined;
      return { ...path, ...(loss?.lost === 0 && { loss }), ...(tcp && { tcp }) };
    };
    return { paths: await Promise.all(sorted.slice(0, MAX_SURVEYED).map(examine)), total: all.length };
  };

  readonly forwarding = async (published: readonly PortInfo[]): Promise<ForwardingCheck> => {
    const { checkForwarding } = await import("./forwarding-check.ts");
    const able = this.#targets().filter(({ node, cooperates }) => cooperates && this.#isAlive(node));
    const peers = onePer(({ node }) => node, able);
    return await checkForwarding(this.#core, await this.#peerProbes(), published, peers);
  };

  /** Tests real TCP with the host that has this data path address. Undefined if that host does not take part. */
  async exchange(networkId: string, host: string): Promise<TcpExchange | undefined> {
    const ends = this.#ends().filter((end) => end.networkId === networkId);
    const target = this.#allTargets(ends).findLast(
      (candidate) => candidate.host === host && this.#isAlive(candidate.node),
    );
    return target && (await (await this.#peerProbes()).exchange(target));
  }

  async probePorts(request: PortProbeRequest): Promise<string[]> {
    this.#portProbes ??= import("./port-probes.ts").then(({ PortProbes }) => new PortProbes(this.#core));
    return (await this.#portProbes).exchange(request);
  }

  async #countLoss({ local, endpoints: [peer], cooperates }: PathTarget): Promise<PacketLoss | undefined> {
    using socket = peer && this.#open(local.networkId, peer.address);
    const loss = socket && (await countLoss(socket, this.#core.clock));
    // Do not report loss towards a Docker node: the probed endpoint may be a container that rate-limits pings.
    return cooperates || loss?.lost === 0 ? loss : undefined;
  }

  #peerProbes(): Promise<PeerProbes> {
    const endOn = (networkId: string) => this.#overlayEnd(networkId);
    this.#probes ??= import("./peer-probes.ts").then(
      ({ PeerProbes }) => new PeerProbes(this.#core, () => this.#gossip, endOn),
    );
    return this.#probes;
  }

  /** Call when this host's endpoint on a network is removed. */
  left(networkId: string): void {
    void this.#probes?.then((probes) => probes.closeOn(networkId));
  }

  #isAlive(node: string): boolean {
    return this.#cluster.gossip?.peers().some(({ name }) => name === node) ?? false;
  }

  #endOf(networkId: string): LocalEnd | undefined {
    const core = this.#core;
    const spec = core.networks.get(networkId)?.spec;
    if (spec?.driver !== "overlay" || spec.configOnly) return undefined;
    const sandbox = core.sandboxes.get(spec.ingress ? INGRESS_SANDBOX_ID : lbSandboxId(spec.name));
    const endpoint = sandbox?.endpoints.find((candidate) => candidate.networkId === networkId);
    if (!sandbox || !endpoint) return undefined;
    const { encryption, mtu } = parseOverlay(spec, core.world);
    const { name: network, ingress } = spec;
    const address = plainIp(endpoint.ipv4);
    return { networkId, network, ingress, encryption, mtu, sandboxId: sandbox.id, address, mac: endpoint.mac };
  }

  #ends(): LocalEnd[] {
    return [...this.#core.networks.others()].flatMap(({ spec }) => this.#endOf(spec.id) ?? []);
  }

  #allTargets(ends: readonly LocalEnd[]): PathTarget[] {
    return ends.flatMap((end) => targetsOn(end, this.#cluster.recordsWithoutService(end.networkId)));
  }

  #targets(): readonly PathTarget[] {
    const ends = this.#ends();
    const key = ends.map(({ networkId, mac }) => networkId + mac).join();
    if (this.#cached?.ends !== key) this.#cached = { ends: key, targets: onePer(pathKey, this.#allTargets(ends)) };
    return this.#cached.targets;
  }

  #overlayEnd(networkId: string): OverlayEnd | undefined {
    const end = this.#endOf(networkId);
    const ns = end && this.#core.namespaces.find(sandboxKey(end.sandboxId))?.ns;
    return ns && { ns, address: end.address };
  }

  #open(networkId: string, to: string): EchoSocket | undefined {
    const end = this.#overlayEnd(networkId);
    try {
      return end && echoSocket({ ns: end.ns, from: end.address, to });
    } catch (error) {
      // The endpoint is being created or removed.
      this.#core.log.debug("failed to open an echo socket", { network: networkId, error });
      return undefined;
    }
  }

  close(): void {
    this.#monitor.close();
    this.#direction.close();
    void this.#probes?.then((probes) => probes.close());
    void this.#portProbes?.then((probes) => probes.close());
  }
}
