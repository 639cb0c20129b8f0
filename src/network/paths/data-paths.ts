/** Connects the data path check to this host's networks, sockets and gossip. */
import { plainIp } from "../../base/net/address.ts";
import { GOSSIP_PORT, probePort } from "../../base/net/tcp-probe.ts";
import type { Gossip } from "../../gossip/types.ts";
import { type EchoSocket, echoSocket } from "../../kernel/sockets/icmp-probe.ts";
import type { Core } from "../core.ts";
import type { GossipCluster } from "../discovery/cluster.ts";
import { parseOverlay } from "../drivers/overlay.ts";
import type { DataPath, DataPathView, SurveyedPath } from "../inspect/types.ts";
import { INGRESS_SANDBOX_ID, lbSandboxId, overlayKey, sandboxKey } from "../state.ts";
import { DirectionCheck } from "./direction.ts";
import { PathMonitor } from "./monitor.ts";
import { type LocalEnd, onePer, pathKey, type PathTarget, targetsOn } from "./targets.ts";

/** The limit of one survey. */
const MAX_SURVEYED = 64;

export class DataPaths implements DataPathView {
  readonly #core: Core;
  readonly #cluster: GossipCluster;
  readonly #direction: DirectionCheck;
  readonly #monitor: PathMonitor;
  #gossip: Gossip | undefined;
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
        (await probePort(nodeAddress, GOSSIP_PORT)) === "accepted" && !cluster.isSuspended(node),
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

  /** Call whenever gossip may have started or stopped. */
  attach(): void {
    const { gossip } = this.#cluster;
    if (gossip === this.#gossip) return;
    this.#gossip = gossip;
    gossip?.onMessage((payload, node) => this.#direction.receive(payload, node));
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
    const paths = await Promise.all(sorted.slice(0, MAX_SURVEYED).map((target) => surveyPath(this.#monitor, target)));
    return { paths, total: all.length };
  };

  #isAlive(node: string): boolean {
    return this.#cluster.gossip?.peers().some(({ name }) => name === node) ?? false;
  }

  #endOf(networkId: string): LocalEnd | undefined {
    const core = this.#core;
    const spec = core.networks.get(networkId)?.spec;
    if (spec?.driver !== "overlay" || spec.configOnly) return undefined;
    const sandbox = core.sandboxes.get(spec.ingress ? INGRESS_SANDBOX_ID : lbSandboxId(spec.name));
    const endpoint = sandbox?.endpoints.find((one) => one.networkId === networkId);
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

  #open(networkId: string, to: string): EchoSocket | undefined {
    const end = this.#endOf(networkId);
    const ns = end && this.#core.namespaces.find(sandboxKey(end.sandboxId))?.ns;
    try {
      return ns && echoSocket({ ns, from: end.address, to });
    } catch (error) {
      // The endpoint is being created or removed.
      this.#core.log.debug("failed to open an echo socket", { network: networkId, error });
      return undefined;
    }
  }

  close(): void {
    this.#monitor.close();
    this.#direction.close();
  }
}
