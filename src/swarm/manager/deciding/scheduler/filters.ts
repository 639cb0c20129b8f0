/** The scheduler's node filters, with SwarmKit's order and messages. */
import type { Network, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { type EngineDescription, Mount_Type, NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { memoize } from "../../../../base/collections/memo.ts";
import { hasPublishLabels } from "../../../../base/net/publish-labels.ts";
import { count } from "../../../../base/text.ts";
import { hasFeature, requiredFeatures } from "../../../specs/features.ts";
import { reachObstacle, worksBehindNat } from "../../../status/nat.ts";
import { isSkeinNode } from "../../common/tasks.ts";
import { canEncrypt, requiredEncryptionOf, encryptionNames } from "../overlay/encryption.ts";
import { isOverIpv6, isTunnelled, lacksIpv6, TUNNEL } from "../overlay/overlay-support.ts";
import { type Constraint, meets, parseConstraints } from "../records/constraints.ts";
import { hostPorts, type NodeInfo } from "./nodes.ts";
import { explainShortage } from "./shortage.ts";

export interface Filter {
  check(info: NodeInfo): boolean;
  /** Explains why this number of nodes was rejected. */
  explain(nodes: number): string;
  /** Text to append to the whole explanation, given the nodes that only this filter rejected. */
  detail?(nodes: readonly NodeInfo[]): string;
}

const on = (nodes: number) => (nodes === 1 ? "on 1 node" : `on ${nodes} nodes`);

/** Availability applies only to services: standalone containers get addresses on a drained node too. */
const ready = (task: Task): Filter => ({
  check: ({ node }) =>
    node.status?.state === NodeStatus_State.READY &&
    (node.spec?.availability === NodeSpec_Availability.ACTIVE || task.spec?.runtime.case === "attachment"),
  explain: (nodes) =>
    nodes === 1 ? "1 node not available for new tasks" : `${nodes} nodes not available for new tasks`,
});

/** `free` can be negative while a task waits to take over its predecessor's reservation. */
const isEnough = (free: bigint, requested: bigint): boolean => requested === 0n || requested <= free;

function resources(task: Task): Filter | undefined {
  const requested = task.spec?.resources?.reservations;
  if (!requested || (requested.nanoCpus === 0n && requested.memoryBytes === 0n && requested.generic.length === 0))
    return undefined;
  return {
    check: (info) => {
      const has = info.node.description?.resources;
      if (!has) return false;
      return (
        isEnough(has.nanoCpus - info.nanoCpus, requested.nanoCpus) &&
        isEnough(has.memoryBytes - info.memoryBytes, requested.memoryBytes) &&
        info.claim(task) !== undefined
      );
    },
    explain: (nodes) => `insufficient resources ${on(nodes)}`,
    detail: (nodes) => explainShortage(task, nodes),
  };
}

const pluginKey = (type: string, name: string): string => `${type}/${name.replace(/:latest$/, "")}`;
const pluginsOf = memoize(
  (engine: EngineDescription) => new Set(engine.plugins.map(({ type, name }) => pluginKey(type, name))),
);

function plugins(task: Task): Filter | undefined {
  const needed: [string, string][] = [];
  for (const { network } of task.networks) if (network?.driverState) needed.push(["Network", network.driverState.name]);
  if (task.spec?.runtime.case === "container") {
    for (const mount of task.spec.runtime.value.mounts) {
      const driver = mount.volumeOptions?.driverConfig?.name;
      if (mount.type === Mount_Type.VOLUME && driver && driver !== "local") needed.push(["Volume", driver]);
    }
  }
  const log = task.logDriver ?? task.spec?.logDriver;
  if (log && log.name !== "" && log.name !== "none") needed.push(["Log", log.name]);
  if (needed.length === 0) return undefined;
  return {
    check: ({ node }) => {
      const engine = node.description?.engine;
      if (!engine) return true;
      const has = pluginsOf(engine);
      const listsLogs = engine.plugins.some(({ type }) => type === "Log");
      return needed.every(([type, name]) => {
        if (type === "Log" && !listsLogs) return true;
        if (type === "Network" && (name === "host" || name === "none")) return true;
        return has.has(pluginKey(type, name));
      });
    },
    explain: (nodes) => `missing plugin ${on(nodes)}`,
  };
}

function constraints(task: Task): Filter | undefined {
  const expressions = task.spec?.placement?.constraints ?? [];
  if (expressions.length === 0) return undefined;
  let parsed: Constraint[] | undefined;
  try {
    parsed = parseConstraints(expressions);
  } catch {
    parsed = undefined;
  }
  return {
    check: ({ node }) => parsed !== undefined && meets(node, parsed),
    explain: (nodes) => `scheduling constraints not satisfied ${on(nodes)}`,
  };
}

const architectures: Record<string, string> = { x86_64: "amd64", aarch64: "arm64" };
const architecture = (name: string) => architectures[name.toLowerCase()] ?? name.toLowerCase();

function platforms(task: Task): Filter | undefined {
  const requested = task.spec?.placement?.platforms ?? [];
  if (requested.length === 0) return undefined;
  return {
    check: ({ node }) => {
      const has = node.description?.platform;
      if (!has) return true;
      return requested.some(
        ({ os, architecture: arch }) =>
          (os === "" || os.toLowerCase() === has.os.toLowerCase()) &&
          (arch === "" || architecture(arch) === architecture(has.architecture)),
      );
    },
    explain: (nodes) => `unsupported platform ${on(nodes)}`,
  };
}

function ports(task: Task): Filter | undefined {
  const requested = hostPorts(task);
  if (requested.length === 0) return undefined;
  return {
    check: (info) => requested.every((port) => !info.ports.has(port)),
    explain: (nodes) => `host-mode port already in use ${on(nodes)}`,
  };
}

/** Docker's nodes ignore the publish labels and would publish on every address. */
function publishing(task: Task): Filter | undefined {
  if ((task.endpoint?.ports.length ?? 0) === 0) return undefined;
  if (!hasPublishLabels(task.serviceAnnotations?.labels ?? {})) return undefined;
  return {
    check: ({ node }) => isSkeinNode(node),
    explain: (nodes) => `labels skein.publish not supported ${on(nodes)}`,
  };
}

/** Skips nodes that cannot encrypt, since they would reject the task. */
function encryption(task: Task): Filter | undefined {
  const encrypted = task.networks.flatMap(({ network }) => {
    const how = requiredEncryptionOf(network?.spec);
    return how ? [{ how, name: network?.spec?.annotations?.name ?? "" }] : [];
  });
  const [first] = encrypted;
  if (!first) return undefined;
  return {
    check: ({ node }) => encrypted.every(({ how }) => canEncrypt(node, how)),
    explain: (nodes) => `network ${first.name} is encrypted: ${encryptionNames[first.how]} missing ${on(nodes)}`,
  };
}

/** Skips nodes that would have no connectivity on the task's networks. */
function tunnels(task: Task, all: readonly NodeInfo[]): Filter | undefined {
  const first = task.networks.find(({ network }) => isTunnelled(network))?.network;
  if (!first) return undefined;
  // Computed lazily, only if such a node exists.
  let isOver6: boolean | undefined;
  const over6 = () => {
    isOver6 ??= isOverIpv6(all.values().map(({ node }) => node));
    return isOver6;
  };
  return {
    check: ({ node }) => !(lacksIpv6(node) && over6()),
    explain: (nodes) => `network ${first.spec?.annotations?.name ?? ""}: ${TUNNEL} missing ${on(nodes)}`,
  };
}

/** Skips nodes that the others could not reach on the task's networks. */
function reach(task: Task): Filter[] {
  const networks = task.networks.flatMap(({ network }) => (network && isTunnelled(network) ? network : []));
  const unless = (
    obstacle: "nat" | "unreached",
    network: Network | undefined,
    text: (nodes: string) => string,
  ): Filter[] =>
    network
      ? [
          {
            check: ({ node }) => reachObstacle(node, network) !== obstacle,
            explain: (nodes) => `network ${network.spec?.annotations?.name ?? ""} ${text(count(nodes, "node"))}`,
          },
        ]
      : [];
  return [
    ...unless("unreached", networks[0], (nodes) => `spans hosts: no manager has reached ${nodes}`),
    ...unless(
      "nat",
      networks.find((network) => !worksBehindNat(network)),
      (nodes) => `is not encrypted with WireGuard: ${nodes} behind NAT`,
    ),
  ];
}

const features = (task: Task): Filter[] =>
  requiredFeatures(task).map(({ feature, reason }) => ({
    check: ({ node }) => hasFeature(node, feature),
    explain: (nodes) => `${reason} ${on(nodes)}`,
  }));

function maxReplicas(task: Task): Filter | undefined {
  const limit = task.spec?.placement?.maxReplicas ?? 0n;
  if (limit === 0n) return undefined;
  return {
    check: (info) => BigInt(info.byService.get(task.serviceId) ?? 0) < limit,
    explain: () => "max replicas per node limit exceed",
  };
}

/** The filters that apply to this task. */
function filtersFor(task: Task, all: readonly NodeInfo[]): Filter[] {
  const optional = [
    resources,
    plugins,
    constraints,
    platforms,
    ports,
    publishing,
    reach,
    encryption,
    tunnels,
    maxReplicas,
  ];
  return [ready(task), ...optional.flatMap((make) => make(task, all) ?? []), ...features(task)];
}

/** Counts the first filter that rejects each node, and lists the most frequent reason first. */
export class FilterPipeline {
  readonly #filters: Filter[];
  readonly #refused: NodeInfo[][];

  /** `all` are all nodes of the swarm. */
  constructor(task: Task, all: readonly NodeInfo[]) {
    this.#filters = filtersFor(task, all);
    this.#refused = this.#filters.map(() => []);
  }

  check(info: NodeInfo): boolean {
    const at = this.#filters.findIndex((filter) => !filter.check(info));
    if (at < 0) return true;
    this.#refused[at]?.push(info);
    return false;
  }

  /** "no suitable node (insufficient resources on 2 nodes; …)". */
  cause(): string {
    const reasons = this.#filters
      .map((filter, at) => ({ filter, count: this.#refused[at]?.length ?? 0 }))
      .filter(({ count }) => count > 0)
      .sort((a, b) => b.count - a.count)
      .map(({ filter, count }) => filter.explain(count));
    return reasons.length === 0 ? "no suitable node" : `no suitable node (${reasons.join("; ")})`;
  }

  /** The cause, with the amounts that are missing. */
  explain(): string {
    const details = this.#filters.map((filter, at) =>
      filter.detail?.(
        this.#refused[at]?.filter((info) => this.#filters.slice(at + 1).every((later) => later.check(info))) ?? [],
      ),
    );
    return this.cause() + details.join("");
  }
}
