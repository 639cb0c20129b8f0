/**
 * `skein trace`: finds the source, resolves the destination, has the hosts send and watch probes, and diagnoses the
 * result. Start reading here.
 */
import { invalid, notFound, SkeinError, unavailable } from "../../base/errors.ts";
import { isLoopback } from "../../base/net/address.ts";
import type { PolicyVerdict } from "../../base/policy/verdict.ts";
import { timeLimit } from "../../base/time/clock.ts";
import type { EngineContext } from "../../engine/context.ts";
import { HOST_PLACE, type PlannedWay, type SourcePlan } from "../../network/trace/protocol.ts";
import { controlIfAny } from "../../swarm/optional-control.ts";
import { checkPolicy, type ResolvedTarget, resolverFor } from "../../swarm/policy/check.ts";
import { isBehindNat } from "../../swarm/status/nat.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { localAgent, serveStep, type TraceNode, TraceNodes, whyFailed } from "./agents.ts";
import { parseTraceDestination, portLabel, type TraceDestination } from "./destination.ts";
import { policyRefusal } from "./diagnose.ts";
import { listOf } from "./listeners.ts";
import { traceLookup } from "./lookup-path.ts";
import { withNameExplained } from "./misleading-name.ts";
import { probeRoute } from "./probes.ts";
import { entryAt, findEntry, otherEntries, throughNode } from "./published.ts";
import { type DeadEnd, directRoute, planFrom, planTo } from "./route.ts";
import type { TraceScope, TraceSource } from "./scope.ts";
import { sharedName } from "./shared-name.ts";
import { findSources, nodeNamed } from "./sources.ts";
import { severityOf, summarizeTrace } from "./summary.ts";
import { broken, notProbed, type Trace, type Tracer } from "./types.ts";
import { explainName } from "./unresolved.ts";

/** The time limit of a whole trace, which must be shorter than the timeout of Skein's own clients. */
const TIMEOUT_MS = 28_000;
/** A service is traced from at most this many nodes, and a published port through at most this many. */
const MAX_SOURCES = 4;
const KERNEL_ONLY = "Only the kernel answered: the probe leaves no connection for the program to accept.";

type Outcome = Omit<Trace, "from" | "to">;
type Scope = TraceScope & { readonly swarm: ControlApi | undefined };

export async function createTracer(ctx: EngineContext): Promise<Tracer> {
  const agent = await localAgent(ctx);
  const localTask = (name: string) =>
    ctx.registry.all().find(({ record }) => {
      const task = record.task && record.config.Labels["com.docker.swarm.task.name"];
      return record.state.status === "running" && task?.startsWith(`${name.replace(/\.any$/, "")}.`);
    })?.id;
  const scopeOf = (swarm: ControlApi | undefined, signal: AbortSignal): Scope => ({
    swarm,
    nodes: new TraceNodes(ctx, swarm, agent),
    localTask,
    signal,
  });
  return {
    async check(swarm, query, signal) {
      const service = resolverFor(swarm, query);
      // If no task can resolve the name, the check uses only the swarm's state, and its warnings list the assumptions.
      const targets = service ? await targetsOf(scopeOf(swarm, signal), service.id, query.to).catch(() => []) : [];
      try {
        return checkPolicy(swarm, query, targets);
      } catch (error) {
        // The task's DNS may still have an address that the managers have released.
        if (targets.length === 0 || !(error instanceof SkeinError)) throw error;
        return checkPolicy(swarm, query);
      }
    },

    serve: (step, request, signal) => serveStep(agent, step, request, signal),

    async trace(from, to, outer) {
      const destination = parseTraceDestination(to);
      if (from === "") throw invalid("no source: specify a service, a task, a container, a node or outside");
      using limit = timeLimit(ctx.clock, TIMEOUT_MS, outer);
      const scope = scopeOf(controlIfAny(ctx.swarm()?.node), limit.signal);
      try {
        const { verdict, ...outcome } = await traceAll(scope, from, destination);
        const caveat = verdict.status === "ok" && destination.protocol === "tcp" ? ` ${KERNEL_ONLY}` : "";
        return { to, ...outcome, verdict: { ...verdict, sentence: verdict.sentence + caveat } };
      } catch (error) {
        throw limit.signal.aborted ? unavailable(`the trace did not finish within ${TIMEOUT_MS / 1000} s`) : error;
      }
    },
  };
}

const ended = ({ steps, verdict }: DeadEnd): Outcome => ({ steps, ways: [], notes: [], verdict });

/** Only its own LAN reaches the published ports of such a node. */
const isNatEntry = ({ swarm }: Scope, { id }: TraceNode): boolean => isBehindNat(swarm?.node(id) ?? {});

/** Traces from each source, and reports the worst result. */
async function traceAll(scope: Scope, from: string, to: TraceDestination): Promise<Outcome & { from: string }> {
  const sources = await findSources(scope, from);
  const isClient = sources.every(({ place }) => place === HOST_PLACE);
  const entry = isClient || to.host === "" ? await findEntry(scope, to) : undefined;
  if (entry && "verdict" in entry) return { from, ...ended(entry) };
  if (sources.length === 0)
    return { from, ...(await (entry ? traceEntries(scope, to.host, entry) : traceFromOutside(scope, undefined, to))) };

  if (entry && isNatEntry(scope, entry.node) && sources.some(({ node }) => node !== entry.node)) {
    const problem = `${entry.node.name} is behind NAT, so other nodes do not connect to its own addresses`;
    return { from, ...ended({ steps: [], verdict: notProbed(problem, "trace from outside, or to one of its tasks") }) };
  }
  const able = sources.filter(({ node }) => node.agent);
  const chosen = able.length > 0 ? able.slice(0, MAX_SOURCES) : sources.slice(0, 1);
  const all = await Promise.all(
    chosen.map(async (source) => ({ from: source.name, ...(await traceFrom(scope, source, entry?.to ?? to)) })),
  );
  const worst = all.reduce((a, b) => (severityOf(b.verdict) > severityOf(a.verdict) ? b : a));
  const others = all
    .filter((result) => result !== worst)
    .map((result) => `from ${result.from}: ${result.verdict.sentence}`);
  const rest = sources.filter((source) => !chosen.includes(source)).map(({ name }) => name);
  return {
    ...worst,
    notes: [...worst.notes, ...others, ...(rest.length > 0 ? [`not traced from ${listOf(rest)}`] : [])],
  };
}

/**
 * Traces a published port through several nodes, and reports the worst result. The port may be broken on a single node,
 * so a successful verdict names the nodes that were not traced.
 */
async function traceEntries(
  scope: Scope,
  name: string,
  first: { node: TraceNode; to: TraceDestination },
): Promise<Outcome> {
  const others = otherEntries(scope, name, first.node);
  const chosen = others.filter(({ agent }) => agent).slice(0, MAX_SOURCES - 1);
  const through = async (node: TraceNode) => {
    const to = await entryAt(scope, node, first.to);
    return to ? [{ node, ...(await traceFromOutside(scope, node, to)) }] : [];
  };
  const [outcome, ...more] = await Promise.all([
    traceFromOutside(scope, first.node, first.to),
    ...chosen.map((node) => through(node).catch(() => [])),
  ]);
  const all = [{ node: first.node, ...outcome }, ...more.flat()];
  const { node, verdict, ...worst } = all.reduce((a, b) => (severityOf(b.verdict) > severityOf(a.verdict) ? b : a));
  const notes = all.flatMap((result) =>
    result.node === node ? [] : `through ${result.node.name}: ${result.verdict.sentence}`,
  );
  const rest = listOf(others.flatMap((other) => (all.some((result) => result.node === other) ? [] : other.name)));
  const sentence =
    verdict.status === "ok" && rest !== ""
      ? `${verdict.sentence.slice(0, -1)} (not traced through ${rest}).`
      : verdict.sentence;
  return { ...worst, notes: [...worst.notes, ...notes], verdict: { ...verdict, sentence } };
}

/** Another node plays the client, so that the probe comes in through the entry node's interface and firewall. */
async function traceFromOutside(scope: Scope, entry: TraceNode | undefined, to: TraceDestination): Promise<Outcome> {
  const { self } = scope.nodes;
  const client = entry === self ? (scope.nodes.others()[0] ?? self) : self;
  const node = entry && isNatEntry(scope, entry) ? entry : client;
  const outcome = await traceFrom(scope, { node, name: node.name, place: HOST_PLACE }, to);
  const note =
    node === entry
      ? `the probe came from ${node.name} itself, so its firewall for incoming connections was not tested`
      : `the probe came from ${node.name}; a firewall may treat other clients differently`;
  return outcome.ways.length > 0 ? { ...outcome, notes: [note, ...outcome.notes] } : outcome;
}

async function traceFrom(scope: Scope, source: TraceSource, to: TraceDestination): Promise<Outcome> {
  const { node } = source;
  const unable = (why: string) =>
    ended({
      steps: [],
      verdict: notProbed(`No probe can be sent from ${source.name}: ${why}`, "trace from a container on another node"),
    });
  if (!node.agent) return unable(node.why);
  let plan: SourcePlan | DeadEnd;
  try {
    plan = await planTo(scope, source, to);
  } catch (error) {
    if (node === scope.nodes.self) throw error;
    return unable(whyFailed(node, error));
  }
  if ("verdict" in plan) return ended(plan);
  const [first] = plan.ways;
  if (!first) {
    const steps =
      plan.vip === "" ? [{ where: source.name, what: `${to.host} does not resolve`, ok: false }] : plan.steps;
    const verdict = await explainName(scope, { ...source, place: plan.place }, plan, to.host);
    const isOutsideName = to.host.includes(".") && (verdict.cause === "dns" || verdict.cause === "unknown-name");
    const policy = isOutsideName ? policyOf(scope, source, to, []) : undefined;
    const refusal = policyRefusal({ policy });
    if (refusal || verdict.cause !== "dns") return ended({ steps, verdict: refusal ?? verdict });
    const lookup = await traceLookup(scope, source, plan).catch(() => undefined);
    return ended({ steps: [...steps, ...(lookup?.steps ?? [])], verdict: lookup?.verdict ?? verdict });
  }
  if (plan.lookup === "silent") {
    const problem = `${source.name} gets no answer from the embedded DNS server at 127.0.0.11`;
    const remedy =
      "check that the container's own nftables or iptables rules allow loopback traffic, and run `skein doctor`";
    return ended({ steps: plan.steps, verdict: broken("dns", problem, remedy) });
  }
  const overIpv6 = async () => await follow(scope, source, await planFrom(scope, source, to, true), to);
  const [outcome, other] = await Promise.all([
    follow(scope, source, plan, to),
    plan.hasIpv6 ? overIpv6().catch(() => undefined) : undefined,
  ]);
  const differs = other && other.verdict.status !== outcome.verdict.status;
  const shared = sharedName(plan, to.host);
  return {
    ...outcome,
    verdict:
      shared?.verdict && outcome.verdict.cause !== "policy"
        ? shared.verdict
        : withNameExplained(outcome.verdict, source.name, plan, to),
    notes: [
      ...outcome.notes,
      ...(shared && shared.note !== "" ? [shared.note] : []),
      ...(differs
        ? [`${to.host} also has an IPv6 address, which programs may try first: ${other.verdict.sentence}`]
        : []),
    ],
  };
}

/** Probes each address of a plan, following a published port if there is one, and summarizes the results. */
async function follow(scope: Scope, source: TraceSource, plan: SourcePlan, to: TraceDestination): Promise<Outcome> {
  const [first] = plan.ways;
  if (!first) throw notFound(`${to.host} has no address`);
  const direct = directRoute(scope, source, plan);
  const host = plan.ways.length === 1 ? hostAt(scope, direct.source, plan, first.address) : undefined;
  const route =
    host && (first.place === HOST_PLACE || first.network === "") && first.place !== plan.place
      ? await throughNode(scope, direct, first, host, to)
      : direct;
  if ("verdict" in route) return ended(route);
  const admitted = plan.ways.flatMap(({ address, isPending }) => (isPending ? address : []));
  return summarizeTrace(route, await probeRoute(route, to, admitted, scope.signal), (way) => {
    // For a published port, policy applies to the node's address and not to the tasks behind it. No policy applies to a
    // task's connection to itself.
    const judged = route === direct ? way : first;
    return judged.place === plan.place ? undefined : policyOf(scope, source, to, [targetOf(plan, judged)]);
  });
}

const targetOf = ({ host }: SourcePlan, { address, names }: PlannedWay): ResolvedTarget => ({
  address,
  names,
  isHost: host.addresses.includes(address),
});

/** Resolves `host` to IPv4 and IPv6 addresses as a task of the service would. Sends no probe. */
async function targetsOf(scope: Scope, serviceId: string, host: string): Promise<ResolvedTarget[]> {
  const source = (await findSources(scope, serviceId)).find(({ node }) => node.agent);
  if (!source) return [];
  const to = { host, port: 0, protocol: "icmp" } as const;
  const plan = await planFrom(scope, source, to);
  const plans = plan.hasIpv6 && plan.owners.length === 0 ? [plan, await planFrom(scope, source, to, true)] : [plan];
  return plans.flatMap((route) => route.ways.map((way) => targetOf(route, way)));
}

/** The node that has this address. */
function hostAt(scope: Scope, source: TraceSource, plan: SourcePlan, address: string): TraceNode | undefined {
  const isOwn = (source.place === HOST_PLACE && isLoopback(address)) || plan.host.addresses.includes(address);
  return isOwn ? source.node : nodeNamed(scope, address);
}

/** Judges the connection by network policy. Returns undefined on a worker, or if policy does not apply to its ends. */
function policyOf(
  { swarm }: Scope,
  source: TraceSource,
  to: TraceDestination,
  targets: readonly ResolvedTarget[],
): PolicyVerdict | undefined {
  if (!swarm || source.place === HOST_PLACE) return undefined;
  const port = to.protocol === "icmp" ? "ping" : portLabel(to);
  try {
    return checkPolicy(swarm, { from: source.service ?? `container:${source.name}`, to: to.host, port }, targets);
  } catch (error) {
    if (error instanceof SkeinError) return undefined;
    throw error;
  }
}
