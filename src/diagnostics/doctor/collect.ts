/**
 * Collects the facts that `skein doctor` checks. Every daemon collects the facts of its own host. A manager with quorum
 * also reads the swarm's store and requests the facts of all other ready nodes.
 */
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { orAbort } from "../../base/async.ts";
import { messageOf } from "../../base/errors.ts";
import { timeLimit } from "../../base/time/clock.ts";
import { parseIfMatching } from "../../base/untrusted-schema.ts";
import type { EngineContext } from "../../engine/context.ts";
import { NodeFailure, queryNode, queryNodes } from "../../engine/swarm/node-query.ts";
import { validityOf } from "../../swarm/ca/certificates.ts";
import { httpsStatus } from "../../swarm/https/status.ts";
import type { ControlApi, SwarmNode } from "../../swarm/types.ts";
import { moveNodesOf } from "../../swarm/volumes/move-nodes.ts";
import { alertFindings } from "../health/alert-findings.ts";
import { dataPathPortOf, ownSubject } from "../health/blocked-paths.ts";
import { subjectOf } from "../health/findings.ts";
import { siteErrorFindings } from "../health/site-errors.ts";
import { swarmTraffic } from "../stats/swarm-stats.ts";
import { blockedPortsOf } from "./blocked-ports.ts";
import {
  type CheckedNode,
  type DoctorFacts,
  type NodeFacts,
  nodeFacts,
  type SwarmFacts,
  type UncheckedNode,
} from "./facts.ts";

const QUORUM_TIMEOUT_MS = 5_000;
/**
 * The time limit of the whole collection, which must be shorter than the CLI's timeout. A node needs up to 17 s to
 * respond if one of its data paths is blocked.
 */
const DEADLINE_MS = 27_000;
/** No request to a node starts later than this, because the node might not finish before the deadline. */
const LAST_START_MS = 9_000;

export async function collectFacts(
  ctx: EngineContext,
  localFacts: () => Promise<NodeFacts>,
  signal: AbortSignal,
): Promise<DoctorFacts> {
  const { clock } = ctx;
  using deadline = timeLimit(clock, DEADLINE_MS, signal);
  const node = ctx.swarm()?.node;
  const local = node?.local();
  const ownId = local?.nodeId;
  const [facts, { control, manager, others, blockedPorts, traffic }] = await Promise.all([
    localFacts(),
    (async () => {
      const found = node && local?.isManager && local.state === "active" ? await withQuorum(ctx, node) : {};
      const ready = found.control
        ?.nodes()
        .filter(({ id, status }) => id !== ownId && status?.state === NodeStatus_State.READY);
      const [others, blockedPorts, traffic] = found.control
        ? await Promise.all([
            askNodes(ctx, found.control, ready ?? [], deadline.signal),
            probePorts(ctx, found.control, deadline.signal),
            swarmTraffic({ control: found.control, clock, signal: deadline.signal }),
          ])
        : [[], [], []];
      return { ...found, others, blockedPorts, traffic };
    })(),
  ]);
  const own = { subject: ownSubject(ctx), facts, askedAt: facts.receivedAt, answeredAt: facts.sentAt };
  return {
    scope: control ? "swarm" : local && local.state !== "inactive" ? "node" : "host",
    host: ctx.hostname,
    at: clock.now(),
    dataPathPort: dataPathPortOf(ctx),
    checked: [own, ...others.filter((node) => "facts" in node)],
    unchecked: others.filter((node) => "reason" in node),
    blockedPorts,
    swarm: control && {
      ...swarmFacts(control),
      https: httpsStatus(control, clock.now()),
      siteErrors: siteErrorFindings(control, traffic, clock.now()),
    },
    manager,
  };
}

/** `control` is set only if a majority has just confirmed that this manager's store is current. */
async function withQuorum(
  { clock }: EngineContext,
  node: SwarmNode,
): Promise<{ control?: ControlApi; manager?: DoctorFacts["manager"] }> {
  using limit = timeLimit(clock, QUORUM_TIMEOUT_MS);
  let control: ControlApi | undefined;
  try {
    control = node.control();
    await orAbort(control.catchUp(limit.signal), limit.signal);
    return { control, manager: { warnings: control.warnings() } };
  } catch (error) {
    const message = limit.signal.aborted ? "no majority of the managers responded" : messageOf(error);
    return { manager: { error: message, warnings: control?.warnings() ?? [] } };
  }
}

async function askNodes({ clock }: EngineContext, control: ControlApi, nodes: readonly Node[], signal: AbortSignal) {
  const parse = (response: unknown) => parseIfMatching(nodeFacts, response);
  const ask = async (node: Node) => {
    const askedAt = clock.now();
    const query = { control, clock, signal, parse, path: "/skein/v1/doctor/facts", timeoutMs: DEADLINE_MS };
    const facts = await queryNode(node, query);
    if (!facts) throw new NodeFailure("older");
    return { facts, askedAt, answeredAt: clock.now() };
  };
  return (await queryNodes(nodes, ask, { clock, lastStartMs: LAST_START_MS })).map(
    (outcome): CheckedNode | UncheckedNode => {
      const subject = subjectOf(outcome.node);
      return "value" in outcome
        ? { subject, ...outcome.value }
        : { subject, reason: outcome.failure.reason, message: outcome.failure.message };
    },
  );
}

/** If the time runs out, the other checks still show which paths were not probed. */
function probePorts({ clock, network }: EngineContext, control: ControlApi, signal: AbortSignal) {
  const alive = network.view.gossip()?.members.filter(({ state }) => state === "alive") ?? [];
  const context = { caller: moveNodesOf(control).caller, clock, signal };
  return blockedPortsOf(control, new Set(alive.map(({ address }) => address)), context).catch((error) => {
    if (!signal.aborted) throw error;
    return [];
  });
}

function validity(pem: Uint8Array | undefined) {
  try {
    return pem?.length ? validityOf(Buffer.from(pem).toString("utf8")) : undefined;
  } catch {
    return undefined;
  }
}

function swarmFacts(control: ControlApi): SwarmFacts {
  const nodes = control.nodes();
  const issued = nodes.flatMap(({ id, certificate }) => {
    const period = validity(certificate?.certificate);
    return period ? [[id, period] as const] : [];
  });
  return {
    nodes,
    services: control.services(),
    tasks: control.tasks(),
    networks: control.networks(),
    moves: control.cluster().volumeMoves,
    pins: control.pins(),
    schemaVersion: control.cluster().schemaVersion,
    blacklistedCertificates: control.cluster().blacklistedCertificates,
    undeliveredAlerts: alertFindings(control),
    rootExpiresAt: validity(control.cluster().rootCa?.caCert)?.notAfter,
    certificates: new Map(issued),
  };
}
