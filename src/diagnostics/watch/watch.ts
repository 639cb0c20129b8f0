/**
 * Maintains one table per watched topic, shared by all readers and only while it has any. Changes are batched into
 * lines. Nothing polls the kernel or other hosts, except for the warnings of the summary topic and the sampled topics,
 * every few seconds.
 */
import { Emitter } from "../../base/async.ts";
import { invalid, messageOf } from "../../base/errors.ts";
import { sleep } from "../../base/time/clock.ts";
import type { EngineContext } from "../../engine/context.ts";
import { controlIfAny } from "../../swarm/optional-control.ts";
import type { SwarmNode } from "../../swarm/types.ts";
import type { FlowLog } from "../flows/types.ts";
import { problem } from "../health/findings.ts";
import { hostProblems } from "../health/host-problems.ts";
import type { HostProblem } from "../health/types.ts";
import { flowsSource } from "./flows.ts";
import { RowCache } from "./row-cache.ts";
import type { RowSource } from "./row-source.ts";
import { nothing, type Swarm, sourceOf } from "./sources.ts";
import { summarySource } from "./summary.ts";
import { WatchTable } from "./table.ts";
import { TaskIndex } from "./task-index.ts";
import type { EngineWatch, WatchLine } from "./types.ts";

/** Changes within this interval are sent as one line. */
const BATCH_INTERVAL_MS = 100;
/**
 * The maximum share of time that rebuilding one topic may take. An expensive topic, such as 1,000 changing nodes, is
 * updated less often.
 */
const MAX_DUTY_CYCLE = 1 / 50;
/** The poll interval for this host's warnings. */
const WARNINGS_MS = 5_000;
/** Delays the first poll, so that it does not hold back the tables that a newly opened page is waiting for. */
const FIRST_WARNINGS_MS = 300;
const AGE_MS = 60_000;
/** The sampling interval for statistics. A rate needs two samples, so the second one comes sooner. */
const SAMPLE_MS = 5_000;
const FIRST_RATE_MS = 1_000;
const MAX_TOPICS = 16;

interface Live {
  readonly topic: string;
  readonly table: WatchTable;
  source: RowSource;
  /** Ids of the rows to rebuild; undefined means all. */
  dirty: Set<string> | undefined;
  readers: number;
  /** Stops the sampling. */
  stop: () => void;
  /** When its changes were last published. */
  publishedAt: number;
  /** How long the last rebuild took. */
  tookMs: number;
  cancelPublish: (() => void) | undefined;
}

export class WatchHub implements EngineWatch {
  readonly #ctx: EngineContext;
  readonly #flows: FlowLog | undefined;
  readonly #live = new Map<string, Live>();
  #swarm: Swarm | undefined;
  #stopControl = () => {};
  #stops: (() => void)[] = [];
  #warnings: readonly HostProblem[] = [];
  #isPolling = false;
  readonly #published = new Emitter<void>();

  constructor(ctx: EngineContext, flows?: FlowLog) {
    this.#ctx = ctx;
    this.#flows = flows;
  }

  open(topics: readonly string[], signal: AbortSignal): AsyncIterable<WatchLine> {
    const names = [...new Set(topics)];
    if (names.length === 0) throw invalid("no topic specified: use for example ?topic=summary,services");
    if (names.length > MAX_TOPICS) throw invalid(`${names.length} topics requested: the limit is ${MAX_TOPICS}`);
    const opened: Live[] = [];
    try {
      for (const name of names) opened.push(this.#enter(name));
    } catch (error) {
      for (const entry of opened) this.#leave(entry);
      throw error;
    }
    let inside = true;
    const leave = () => {
      if (inside) for (const entry of opened) this.#leave(entry);
      inside = false;
    };
    // Clean up even if the stream is never read.
    signal.addEventListener("abort", leave, { once: true });
    return this.#read(opened, signal, leave);
  }

  async *#read(opened: readonly Live[], signal: AbortSignal, leave: () => void): AsyncGenerator<WatchLine> {
    const seen = new Map<string, number>();
    let wake = Promise.withResolvers<void>();
    const stop = this.#published.on(() => wake.resolve());
    const end = () => wake.resolve();
    signal.addEventListener("abort", end, { once: true });
    try {
      while (!signal.aborted) {
        wake = Promise.withResolvers();
        for (const { topic, table } of opened) {
          const line = table.after(seen.get(topic));
          if (!line) continue;
          seen.set(topic, line.at);
          yield line;
        }
        await wake.promise;
      }
    } finally {
      stop();
      signal.removeEventListener("abort", end);
      leave();
    }
  }

  #enter(topic: string): Live {
    if (this.#live.size === 0) this.#begin();
    const known = this.#live.get(topic);
    if (known) {
      known.readers++;
      return known;
    }
    try {
      const entry: Live = {
        topic,
        table: new WatchTable(topic),
        source: this.#source(topic),
        dirty: undefined,
        readers: 1,
        stop: () => {},
        publishedAt: Number.NEGATIVE_INFINITY,
        tookMs: 0,
        cancelPublish: undefined,
      };
      this.#live.set(topic, entry);
      refresh(entry);
      entry.stop =
        topic === "summary"
          ? this.#ctx.clock.after(FIRST_WARNINGS_MS, () => void this.#pollWarnings())
          : this.#sample(entry);
      return entry;
    } finally {
      if (this.#live.size === 0) this.#end();
    }
  }

  #leave(entry: Live): void {
    if (--entry.readers > 0) return;
    this.#live.delete(entry.topic);
    entry.stop();
    entry.cancelPublish?.();
    const { log } = this.#ctx;
    entry.source
      .close?.()
      .catch((error) => log.warn(`failed to stop sampling ${entry.topic}`, { error: messageOf(error) }));
    if (this.#live.size === 0) this.#end();
  }

  /** Samples an entry's statistics, one reading at a time, for as long as it has readers. */
  #sample(entry: Live): () => void {
    if (!entry.source.sample) return () => {};
    const stop = new AbortController();
    const { clock, log } = this.#ctx;
    void (async () => {
      for (let wait = FIRST_RATE_MS; !stop.signal.aborted; wait = SAMPLE_MS) {
        await entry.source.sample?.();
        this.#mark(entry, undefined);
        await sleep(clock, wait, stop.signal).catch(() => {});
      }
    })().catch((error) => log.warn("failed to sample statistics", { error: messageOf(error) }));
    return () => stop.abort();
  }

  #source(topic: string): RowSource {
    if (this.#flows && /^flows(?::.|$)/.test(topic)) return flowsSource(this.#flows, topic.slice("flows:".length));
    return topic === "summary"
      ? summarySource(this.#swarm, this.#ctx, () => this.#warnings)
      : sourceOf(topic, this.#swarm, this.#ctx);
  }

  #begin(): void {
    const { clock, events } = this.#ctx;
    const node = this.#ctx.swarm()?.node;
    this.#follow(node);
    this.#stops = [
      node?.onChange(() => this.#follow(node)) ?? (() => {}),
      events.stream.on((event) => {
        for (const entry of this.#live.values())
          if (entry.source.touchedByEvent) this.#mark(entry, entry.source.touchedByEvent(event));
      }),
      clock.every(WARNINGS_MS, () => void this.#pollWarnings()),
      clock.every(AGE_MS, () => {
        this.#swarm?.shared.age();
        for (const entry of this.#live.values()) {
          entry.source.aged?.();
          if (entry.source.aged) this.#mark(entry, undefined);
        }
      }),
    ];
  }

  #end(): void {
    for (const stop of this.#stops) stop();
    this.#stops = [];
    this.#stopControl();
    this.#stopControl = () => {};
    this.#swarm = undefined;
    this.#warnings = [];
  }

  /**
   * Follows the control API as the node's role changes. Without quorum it is unavailable, and the last known rows
   * remain.
   */
  #follow(node: SwarmNode | undefined): void {
    const control = controlIfAny(node);
    const local = node?.local();
    const waits = !control && local?.isManager && local.state === "active";
    if (control !== this.#swarm?.control && !waits) {
      this.#stopControl();
      const swarm = control && { control, taskIndex: new TaskIndex(control), shared: new RowCache() };
      this.#swarm = swarm;
      this.#stopControl =
        control?.onChange((change) => {
          swarm?.taskIndex.apply(change);
          swarm?.shared.apply(change);
          for (const entry of this.#live.values()) this.#mark(entry, entry.source.touched(change));
        }) ?? (() => {});
      for (const entry of this.#live.values()) {
        // Sampled topics are local and do not depend on the control API.
        if (entry.source.sample) continue;
        try {
          entry.source = this.#source(entry.topic);
        } catch {
          entry.source = nothing;
        }
        this.#mark(entry, undefined);
      }
    }
    const summary = this.#live.get("summary");
    if (summary) this.#mark(summary, undefined);
  }

  async #pollWarnings(): Promise<void> {
    if (this.#isPolling || !this.#live.has("summary")) return;
    this.#isPolling = true;
    try {
      this.#warnings = await hostProblems(this.#ctx);
    } catch (error) {
      this.#warnings = [problem("check-failed", { what: `failed to check the host: ${messageOf(error)}` })];
    } finally {
      this.#isPolling = false;
    }
    const summary = this.#live.get("summary");
    if (summary) this.#mark(summary, undefined);
  }

  #mark(entry: Live, ids: readonly string[] | undefined): void {
    if (ids === undefined) entry.dirty = undefined;
    else for (const id of ids) entry.dirty?.add(id);
    if (entry.cancelPublish || entry.dirty?.size === 0) return;
    const { clock } = this.#ctx;
    // Throttle each topic separately. The first change after an idle period is published immediately.
    const next = entry.publishedAt + Math.max(BATCH_INTERVAL_MS, entry.tookMs / MAX_DUTY_CYCLE);
    entry.cancelPublish = clock.after(Math.max(1, next - clock.steady()), () => {
      entry.cancelPublish = undefined;
      entry.publishedAt = clock.steady();
      refresh(entry);
      entry.tookMs = clock.steady() - entry.publishedAt;
      this.#published.emit();
    });
  }
}

function refresh(entry: Live): void {
  const { dirty, source, table } = entry;
  entry.dirty = new Set();
  if (dirty?.size === 0) return;
  for (const id of dirty ?? new Set([...source.ids(), ...table.ids()])) table.put(id, source.row(id));
}
