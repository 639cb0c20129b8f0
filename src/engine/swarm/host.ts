/**
 * Assembles the engine's side of a swarm node:
 *
 *   const host = createSwarmHost({ engine, … });
 *   const node = createSwarmNode({ executor: host.executor, … });
 *   host.attach(node); // follows the node's state
 *   engine.connectSwarm(node, host.networks);
 *   await node.restore();
 */
import { hostname } from "node:os";
import type { Duplex } from "node:stream";
import { type Clock, systemClock } from "../../base/time/clock.ts";
import type { Logger } from "../../base/log.ts";
import type { ClusterNetworking } from "../../network/types.ts";
import type { ControlApi, LocalNode, SwarmNode } from "../../swarm/types.ts";
import type { HostResource } from "../generic-resources.ts";
import type { Engine, SwarmNetworkSource } from "../types.ts";
import { type HostInterface, systemAddress } from "./address.ts";
import { forwardEvents } from "./events.ts";
import { HostExecutor } from "./executor.ts";
import { SwarmNetworks } from "./networks.ts";

export interface SwarmHostOptions {
  readonly engine: Engine;
  readonly log: Logger;
  /** Returns the host's current interfaces. */
  readonly interfaces: () => HostInterface[];
  readonly clock?: Clock;
  /** Default: the kernel's current host name. */
  readonly hostname?: string | undefined;
  readonly labels?: Readonly<Record<string, string>>;
  /** Serves a connection on which a manager sends requests to this host. */
  readonly serve?: (connection: Duplex) => void;
  readonly genericResources?: readonly HostResource[];
  /** Whether this host has the programs that a volume move needs. The default is false. */
  readonly canMoveVolumes?: () => Promise<boolean>;
}

export interface SwarmHost {
  readonly executor: HostExecutor;
  readonly networks: SwarmNetworkSource;
  /** Call this once with the node that uses the executor. The returned function detaches it. */
  attach(node: SwarmNode): () => void;
}

/**
 * Gossip binds to the advertised address if it is local, otherwise to the listen address or the host's only address.
 */
export function placeOf(
  local: LocalNode,
  interfaces: readonly HostInterface[],
): Omit<ClusterNetworking, "dataPathPort"> | undefined {
  if (local.nodeAddr === "") return undefined;
  const own = [local.lanAddr ?? local.nodeAddr, local.listenAddr].find((address) =>
    interfaces.some(({ addresses }) => address !== undefined && addresses.includes(address)),
  );
  return {
    bindAddress: own ?? local.lanAddr ?? systemAddress(interfaces),
    advertiseAddress: local.nodeAddr,
    dataPathAddress: local.dataPathAddr || local.nodeAddr,
    ...(local.lanAddr !== undefined && { isBehindNat: true }),
  };
}

export function createSwarmHost(options: SwarmHostOptions): SwarmHost {
  const { engine, log, interfaces, clock = systemClock } = options;
  let node: SwarmNode | undefined;
  const networks = new SwarmNetworks({ network: engine.network, node: () => node, clock, log });
  const executor = new HostExecutor({
    engine,
    networks,
    clock,
    log,
    hostname: () => options.hostname ?? hostname(),
    labels: options.labels ?? {},
    serve: options.serve,
    genericResources: options.genericResources ?? [],
    canMoveVolumes: options.canMoveVolumes,
    place: () => {
      const local = node?.local();
      return local && placeOf(local, interfaces());
    },
  });
  return {
    executor,
    networks,
    attach(swarmNode) {
      node = swarmNode;
      let control: ControlApi | undefined;
      let stopEvents = () => {};
      const follow = (local: LocalNode) => {
        const next = local.isManager && local.state === "active" ? controlOf(swarmNode) : undefined;
        if (next !== control) {
          stopEvents();
          control = next;
          stopEvents = next ? forwardEvents(next, engine.events) : () => {};
        }
      };
      const off = swarmNode.onChange(follow);
      follow(swarmNode.local());
      const stopCollecting = executor.images.collectUnderPressure();
      return () => {
        off();
        stopCollecting();
        stopEvents();
        node = undefined;
      };
    },
  };
}

function controlOf(node: SwarmNode): ControlApi | undefined {
  try {
    return node.control();
  } catch {
    return undefined;
  }
}
