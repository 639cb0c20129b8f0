/** The summary topic: one row with the overall status, and one row for each finding. */
import type { EngineContext } from "../../engine/context.ts";
import { VERSION } from "../../engine/version.ts";
import { currentFindings } from "../health/health.ts";
import type { Finding, HostProblem } from "../health/types.ts";
import { countServices } from "../rows/degraded.ts";
import type { NodeRow, ServiceRow } from "../rows/types.ts";
import type { RowSource } from "./row-source.ts";
import { nodesWithoutTaskCounts, type Swarm, sourceOf } from "./sources.ts";
import type { Summary } from "./types.ts";

/** Caches another topic's rows and rebuilds only those that a change has invalidated. */
class CachedRows<Row> {
  readonly #source: RowSource;
  readonly #rows = new Map<string, Row>();
  #stale: Set<string> | undefined;

  constructor(source: RowSource) {
    this.#source = source;
  }

  /** True when a row may have changed. */
  touch(change: Parameters<RowSource["touched"]>[0]): boolean {
    const ids = this.#source.touched(change);
    if (ids === undefined) this.#stale = undefined;
    else for (const id of ids) this.#stale?.add(id);
    return ids === undefined || ids.length > 0;
  }

  /** Invalidates all rows, because they depend on the current time. */
  age(): void {
    this.#stale = undefined;
  }

  all(): Row[] {
    for (const id of this.#stale ?? new Set([...this.#rows.keys(), ...this.#source.ids()])) {
      const row = this.#source.row(id);
      // The cast is safe: `sourceOf` returns the source for this row type.
      if (row) this.#rows.set(id, row as Row);
      else this.#rows.delete(id);
    }
    this.#stale = new Set();
    return [...this.#rows.values()];
  }
}

export function summarySource(
  swarm: Swarm | undefined,
  ctx: EngineContext,
  problems: () => readonly HostProblem[],
): RowSource {
  const services = new CachedRows<ServiceRow>(sourceOf("services", swarm, ctx));
  const nodes = new CachedRows<NodeRow>(nodesWithoutTaskCounts(swarm));
  let rows = new Map<string, Summary | Finding>();
  return {
    ids: () => {
      const all = { services: services.all(), nodes: nodes.all() };
      const marks = currentFindings(ctx, problems(), all.services, swarm?.control);
      rows = new Map([summaryOf(ctx, swarm && all), ...marks].map((row) => [row.id, row]));
      return [...rows.keys()];
    },
    row: (id) => rows.get(id),
    touched: (change) => {
      const both = [services.touch(change), nodes.touch(change)];
      return both.includes(true) ? undefined : [];
    },
    touchedByEvent: ({ type, action }) => (type === "container" || action.startsWith("path_") ? undefined : []),
    aged: () => services.age(),
  };
}

function summaryOf(
  ctx: EngineContext,
  swarm: { readonly services: readonly ServiceRow[]; readonly nodes: readonly NodeRow[] } | undefined,
): Summary {
  const local = ctx.swarm()?.node.local();
  const all = ctx.registry.all();
  const own = swarm?.nodes.find(({ id }) => id === local?.nodeId);
  const sum = (of: (service: ServiceRow) => number) =>
    swarm?.services.reduce((all, service) => all + of(service), 0) ?? 0;
  return {
    id: "summary",
    host: ctx.hostname,
    version: VERSION,
    swarm: local?.state ?? "inactive",
    role: own?.role ?? (!local || local.state === "inactive" ? "none" : local.isManager ? "manager" : "worker"),
    nodeId: local?.nodeId ?? "",
    address: own?.address ?? "",
    managers: local?.remoteManagers.map(({ addr }) => addr) ?? [],
    containers: {
      running: all.filter(({ record }) => record.state.status === "running").length,
      total: all.length,
    },
    ...(swarm && {
      services: countServices(swarm.services),
      tasks: {
        running: sum(({ running }) => running),
        // A job's desired count is its concurrency limit, even after it has completed.
        wanted: sum(({ job, running, wanted, completed }) => (job ? running : wanted - completed)),
      },
      nodes: { ready: swarm.nodes.filter(({ state }) => state === "ready").length, total: swarm.nodes.length },
    }),
  };
}
