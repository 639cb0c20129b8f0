/** Samples this node's services every ten seconds, and sums the samples into the rows of a minute. */
import { join } from "node:path";
import { Mutex } from "../../base/async.ts";
import { HTTPS_PROXY } from "../../base/net/https-labels.ts";
import { createYielder } from "../../base/yield.ts";
import type { EngineContext } from "../../engine/context.ts";
import type { CallRequest } from "../../swarm/calls/node-call.ts";
import type { NodeStats, RouteTraffic, StatsCell, statsCalls } from "../../swarm/calls/stats-calls.ts";
import { addRow, cellOf, cellRules, LIVE_SAMPLES, MINUTE_MS, RECORDED, SAMPLE_MS, type StatsRows } from "./cells.ts";
import { ProxyMeter } from "./proxy-meter.ts";
import { StatsStore } from "./store.ts";
import { type AddStats, TaskMeter } from "./task-meter.ts";

/** A service's metrics outlast its last task or request by this long, so that Prometheus scrapes their final values. */
const TOTALS_RETENTION_MS = 3_600_000;

export interface ServiceTotals {
  readonly name: string;
  readonly stack: string;
  /** Since the daemon started. */
  readonly total: StatsCell;
  /** In the latest sample; undefined without a task. */
  readonly memory: number | undefined;
}

export class StatsRecorder implements AsyncDisposable {
  readonly #ctx: EngineContext;
  readonly #store: StatsStore;
  readonly #tasks: TaskMeter;
  readonly #proxies: ProxyMeter;
  readonly #turns = new Mutex();
  readonly #stops: (() => void)[];
  /** The proxies that were started by this daemon. */
  readonly #startedProxies = new WeakSet<object>();
  #current: StatsRows = new Map();
  /** Oldest first. */
  readonly #samples: StatsRows[] = [];
  #sampledAt: number;
  #unstored: { readonly minute: number; readonly rows: StatsRows } | undefined;
  readonly #totals: StatsRows = new Map();
  readonly #seenAt = new Map<string, number>();
  #isSampleDue = false;
  #isDisposed = false;

  constructor(ctx: EngineContext) {
    const { clock, log } = ctx;
    this.#ctx = ctx;
    this.#store = new StatsStore(join(ctx.paths.root, "stats"), log);
    this.#tasks = new TaskMeter(ctx, this.#add);
    this.#proxies = new ProxyMeter(clock, this.#add);
    this.#sampledAt = clock.steady();
    const inTurn = (work: () => Promise<void>) =>
      void this.#turns.run(work).catch((error) => log.warn("failed to sample the services; will retry", { error }));
    this.#stops = [
      clock.every(SAMPLE_MS, () => {
        if (this.#isSampleDue) return;
        this.#isSampleDue = true;
        inTurn(() =>
          this.#sample().finally(() => {
            this.#isSampleDue = false;
          }),
        );
      }),
      ctx.events.stream.on(({ type, action, id }) => {
        if (type !== "container" || (action !== "start" && action !== "kill")) return;
        const proxy = this.#tasks.containersOf(HTTPS_PROXY).find((container) => container.id === id);
        if (proxy && action === "start") this.#startedProxies.add(proxy);
        else if (proxy) inTurn(() => this.#readProxies());
      }),
    ];
    // The first reading of what already runs is the one from which it is counted.
    inTurn(() => this.#readAll());
  }

  readonly #add: AddStats = (service, stack, values) => {
    let row = this.#current.get(service);
    if (!row || (stack && !row.stack)) {
      row = { stack, cell: row?.cell ?? cellOf(() => 0) };
      this.#current.set(service, row);
    }
    for (const [field, rule] of cellRules) {
      const value = values[field];
      if (value !== undefined)
        row.cell[field] = rule === "sum" ? row.cell[field] + value : Math.max(row.cell[field], value);
    }
  };

  #readProxies(): Promise<void> {
    return this.#proxies.sample(
      this.#tasks.containersOf(HTTPS_PROXY).map((container) => ({
        id: container.id,
        pid: container.record.state.pid,
        isAdopted: !this.#startedProxies.has(container),
        isStarting: container.health?.status === "starting",
      })),
    );
  }

  /** A reload resets the proxy's counters, so they must be read just before. */
  beforeProxyReload(): Promise<void> {
    return this.#turns.run(() => this.#readProxies());
  }

  async #readAll(): Promise<void> {
    await this.#tasks.sample(createYielder());
    await this.#readProxies();
  }

  async #sample(): Promise<void> {
    await this.#readAll();
    if (!this.#isDisposed) this.#endSample();
  }

  #endSample(): void {
    const { clock } = this.#ctx;
    const now = clock.steady();
    const ms = now - this.#sampledAt;
    this.#sampledAt = now;
    this.#proxies.advance();
    const isInSwarm = (this.#ctx.swarm()?.node.local().state ?? "inactive") !== "inactive";
    if (isInSwarm || this.#current.size > 0) this.#add(RECORDED, "", { ms });
    const rows = this.#current;
    this.#current = new Map();
    if (this.#samples.push(rows) > LIVE_SAMPLES) this.#samples.shift();

    const end = clock.now();
    const minute = Math.floor((end - ms / 2) / MINUTE_MS);
    if (this.#unstored?.minute !== minute) this.#flush();
    for (const [name, row] of rows) {
      Object.assign(row.cell, { first: (end - ms) / 1000, last: end / 1000 });
      this.#unstored ??= { minute, rows: new Map() };
      addRow(this.#unstored.rows, name, row);
      addRow(this.#totals, name, row);
      this.#seenAt.set(name, now);
    }
    for (const [name, at] of this.#seenAt) {
      if (now - at <= TOTALS_RETENTION_MS) continue;
      this.#seenAt.delete(name);
      this.#totals.delete(name);
    }
  }

  #flush(): void {
    if (this.#unstored) this.#store.add(this.#unstored.minute, this.#unstored.rows);
    this.#unstored = undefined;
  }

  async read({ name, bounds, isLive }: CallRequest<typeof statsCalls.read>): Promise<NodeStats> {
    const count = Math.max(0, bounds.length - 1);
    const services = new Map<string, NodeStats["services"][number]>();
    const pause = createYielder();
    if (!isLive) this.#flush();
    for (let index = 0; index < count && !this.#isDisposed; index++) {
      const [from = 0, to = 0] = bounds.slice(index, index + 2);
      const rows = isLive
        ? this.#samples.at(index - count)
        : this.#store.read(Math.floor(from / MINUTE_MS), Math.floor(to / MINUTE_MS), name);
      for (const [service, { stack, cell }] of rows ?? []) {
        const entry = services.getOrInsertComputed(service, () => ({
          name: service,
          stack,
          cells: Array.from({ length: count }, () => null),
        }));
        entry.stack ||= stack;
        entry.cells[index] = isLive ? { ...cell, first: from / 1000, last: to / 1000 } : cell;
      }
      if (!isLive) await pause();
    }
    const { problem } = this.#store;
    return { services: [...services.values()], ...(problem && !isLive && { problem: problem.slice(0, 1_000) }) };
  }

  traffic(): RouteTraffic[] {
    return this.#proxies.traffic();
  }

  totals(): ServiceTotals[] {
    return [...this.#totals].flatMap(([name, { stack, cell }]) => {
      const latest = this.#samples.at(-1)?.get(name)?.cell;
      return name.startsWith("/") ? [] : { name, stack, total: cell, memory: latest?.ms ? latest.memory : undefined };
    });
  }

  /** Stores what was counted since the last sample too. */
  async [Symbol.asyncDispose](): Promise<void> {
    for (const stop of this.#stops) stop();
    await this.#turns.run(() => this.#sample()).catch(() => {});
    this.#isDisposed = true;
    this.#tasks[Symbol.dispose]();
    this.#flush();
    this.#store[Symbol.dispose]();
  }
}
