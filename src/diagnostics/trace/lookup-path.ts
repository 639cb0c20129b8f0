/** Traces the path to a DNS server that did not respond when the source looked up the destination's name. */
import { HOST_PLACE, type SourcePlan } from "../../network/trace/protocol.ts";
import { routeFault } from "./detours.ts";
import { diagnose } from "./diagnose.ts";
import { trailOf } from "./path.ts";
import { probeRoute } from "./probes.ts";
import { directRoute, planFrom } from "./route.ts";
import type { TraceScope, TraceSource } from "./scope.ts";
import { observedSteps } from "./steps.ts";
import type { TraceStep, TraceVerdict } from "./types.ts";

const DNS_PORT = 53;

/** Sends a probe to the DNS server. The result has a verdict only if the probe shows a fault on that path. */
export async function traceLookup(
  scope: TraceScope,
  source: TraceSource,
  { silentServer }: SourcePlan,
): Promise<{ readonly steps: TraceStep[]; readonly verdict?: TraceVerdict }> {
  if (!silentServer) return { steps: [] };
  const { node } = source;
  const sender = silentServer.isFromHost ? { node, name: node.name, place: HOST_PLACE } : source;
  const server = { host: silentServer.address, port: DNS_PORT, protocol: "udp", isLookup: true } as const;
  const route = directRoute(scope, sender, await planFrom(scope, sender, server));
  // Network policy does not apply to the queries that the resolver forwards.
  const [path] = (await probeRoute(route, server, [server.host], scope.signal)).paths.values();
  if (!path) return { steps: [] };
  const verdict = diagnose(path);
  const trail = trailOf(path);
  const { lost } = trail;
  // A DNS server need not answer the probe, so a missing reply proves nothing. A loss on an observed host does.
  const isObserved = lost?.to.host?.report !== undefined && !lost.isReply;
  if (verdict.status !== "broken" || verdict.cause === "policy") return { steps: [] };
  const steps = observedSteps(path);
  if (!isObserved && !routeFault(path, trail)) return { steps };
  const sentence = `The lookup of ${silentServer.name} at DNS server ${server.host} fails. ${verdict.sentence}`;
  return { steps, verdict: { ...verdict, sentence } };
}
