/** The flow log: stores what this node's network records, and on a manager sums the logs of all nodes. */
import { join } from "node:path";
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import { notFound, unavailable } from "../../base/errors.ts";
import { type Flow, type FlowReport, isPartyNamed, isRefusal } from "../../base/policy/flows.ts";
import { serviceWorkload, STACK_LABEL } from "../../base/policy/identity.ts";
import type { ControlApi } from "../../swarm/types.ts";
import type { EngineContext } from "../../engine/context.ts";
import { controlIfAny } from "../../swarm/optional-control.ts";
import { queryNode, queryNodes } from "../../engine/swarm/node-query.ts";
import { nodeNameOf } from "../../swarm/status/names.ts";
import { nodeReport } from "./schema.ts";
import { FlowStore, RETENTION_MS } from "./store.ts";
import { FlowSum } from "./sum.ts";
import type { FlowLog, FlowQuery, PolicySuggestion } from "./types.ts";
import { readFileIfAny } from "../../base/storage/file.ts";
import { parseResolvConf } from "../../network/controller.ts";
import { withoutServiceLookups } from "./service-lookups.ts";
import { parseNodeResponse } from "../../base/untrusted-schema.ts";

const NODE_TIMEOUT_MS = 5_000;
/** No request to a node starts later than this, so that unresponsive nodes cannot make the client time out. */
const LAST_START_MS = 15_000;

type Context = Pick<EngineContext, "clock" | "log" | "swarm" | "hostname"> & {
  readonly paths: Pick<EngineContext["paths"], "root">;
  readonly network: Pick<EngineContext["network"], "flows">;
};

const everything: FlowQuery = { service: "", refused: false, withinMs: 0, local: false, open: false };

export class SwarmFlowLog implements FlowLog, AsyncDisposable {
  readonly #ctx: Context;
  readonly #store: FlowStore;

  constructor(ctx: Context) {
    this.#ctx = ctx;
    this.#store = new FlowStore(join(ctx.paths.root, "flows"), ctx.clock, ctx.log);
    ctx.network.flows.follow((batch) => void this.#store.add(batch));
    void this.#store.prune();
  }

  async report(wanted: Partial<FlowQuery>, signal?: AbortSignal): Promise<FlowReport> {
    const query = { ...everything, ...wanted };
    const node = this.#ctx.swarm()?.node;
    const control = query.local ? undefined : controlIfAny(node);
    if (!control) {
      const own = await this.#local(query);
      const isPartial = !query.local && node !== undefined && node.local().state !== "inactive";
      const partial = "these are only this node's flows: the whole swarm's need a manager that has a quorum";
      return isPartial ? { ...own, warnings: [...own.warnings, partial] } : own;
    }
    const service = control.service(query.service)?.spec?.annotations?.name ?? query.service;
    const report = await this.#ofSwarm(control, node?.local().nodeId ?? "", { ...query, service }, signal);
    const exists = () =>
      control
        .services()
        .some(({ spec }) =>
          isPartyNamed(serviceWorkload(spec?.annotations?.name ?? "", spec?.annotations?.labels), service),
        );
    // An empty report may mean a misspelled service. A filter with a dot or colon may instead name a container, an
    // address or a DNS name, whose existence a manager cannot check.
    if (report.flows.length > 0 || /^$|[.:]/.test(service) || exists()) return report;
    throw notFound(`service ${service} not found`);
  }

  async #local({ service, refused, withinMs, open }: FlowQuery): Promise<FlowReport> {
    const { clock, network, hostname } = this.#ctx;
    network.flows.read();
    const now = clock.now();
    const since = now - Math.min(withinMs || RETENTION_MS, RETENTION_MS);
    const isWanted = (flow: Flow) =>
      flow.last >= since &&
      (!refused || isRefusal(flow)) &&
      (service === "" || isPartyNamed(flow.caller, service) || isPartyNamed(flow.callee, service));
    const sum = new FlowSum();
    let lostAt = 0;
    for await (const day of this.#store.days()) {
      const periods = day.periods.filter(({ last }) => last >= since);
      sum.add({
        flows: day.flows.filter(isWanted),
        periods: periods.map((period) => ({ ...period, first: Math.max(period.first, since) })),
        lost: day.lostAt >= since ? day.lost : 0,
      });
      lostAt = Math.max(lostAt, day.lostAt);
    }
    if (open) {
      const flows = (await network.flows.openConnections()).map((sample) => ({ ...sample, first: now, last: now }));
      sum.add({ flows: flows.filter(isWanted), periods: [], lost: 0 });
    }
    const report = sum.report("node", [network.flows.problem() ?? [], this.#store.problem ?? []].flat());
    const when = new Date(lostAt).toISOString().replace(/\.\d+/, "");
    const loss = `${report.lost} connections were not recorded because there were too many different ones, last at ${when}`;
    const warnings = [...(report.lost > 0 ? [loss] : []), ...report.warnings];
    return { ...report, warnings: warnings.map((warning) => `${hostname}: ${warning}`) };
  }

  async #ofSwarm(control: ControlApi, self: string, query: FlowQuery, signal?: AbortSignal): Promise<FlowReport> {
    const { service, refused, withinMs, open } = query;
    const parameters = { local: "1", service, refused: `${refused}`, open: `${open}`, since: `${withinMs}ms` };
    const path = `/skein/v1/flows?${new URLSearchParams(parameters)}`;
    const { clock } = this.#ctx;
    const parse = (response: unknown) => parseNodeResponse(nodeReport, response);
    const request = { control, clock, path, signal, timeoutMs: NODE_TIMEOUT_MS, parse, isLongListing: true };
    const ask = async (node: Node) => (node.id === self ? this.#local(query) : queryNode(node, request));
    const sum = new FlowSum();
    const warnings: string[] = [];
    /** The names of the nodes that did not contribute, by reason. */
    const missing = new Map<string, string[]>();
    for (const outcome of await queryNodes(control.nodes(), ask, { clock, lastStartMs: LAST_START_MS })) {
      if ("failure" in outcome) {
        missing.set(outcome.failure.message, [
          ...(missing.get(outcome.failure.message) ?? []),
          nodeNameOf(outcome.node),
        ]);
        continue;
      }
      sum.add(outcome.value);
      warnings.push(...outcome.value.warnings);
    }
    for (const [reason, names] of missing)
      warnings.push(`the flows of ${names.sort().join(", ")} are missing: ${reason}`);
    const report = sum.report("swarm", warnings.sort());
    const { search } = parseResolvConf(readFileIfAny("/etc/resolv.conf") ?? "");
    return { ...report, flows: withoutServiceLookups(report.flows, control, search) };
  }

  async suggest(stack: string, withinMs: number, signal?: AbortSignal): Promise<PolicySuggestion> {
    const control = controlIfAny(this.#ctx.swarm()?.node);
    if (!control) throw unavailable("suggesting a policy needs a manager that has a quorum");
    const services = control
      .services()
      .flatMap(({ spec }) => (spec?.annotations?.labels[STACK_LABEL] === stack ? spec.annotations : []));
    if (services.length === 0) throw notFound(`stack ${stack} not found`);
    const { suggestPolicy } = await import("./suggest.ts");
    return suggestPolicy(stack, services, await this.report({ service: `${stack}/*`, withinMs, open: true }, signal));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#ctx.network.flows.read();
    this.#ctx.network.flows.follow(undefined);
    await this.#store.flush();
  }
}
