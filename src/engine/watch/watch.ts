/**
 * Gathers what goes on into tables, once for all who look, and only while somebody does. Several changes within a moment
 * are one line; nothing is asked of the kernel or of other hosts but what the look `now` warns of, every few seconds.
 */
import { deferred, Emitter } from "../../base/async.ts";
import { sleep } from "../../base/time/clock.ts";
import { invalid, messageOf } from "../../base/errors.ts";
import type { SwarmNode } from "../../swarm/types.ts";
import type { EngineContext } from "../context.ts";
import { controlIfAny } from "../swarm/control.ts";
import { TaskIndex } from "./task-index.ts";
import { summarySource } from "./summary.ts";
import type { RowSource } from "./row-source.ts";
import { RowCache } from "./row-cache.ts";
import { type Swarm, sourceOf } from "./sources.ts";
import { WatchTable } from "./table.ts";
import type { EngineWatch, WatchLine } from "./types.ts";

/** Changes within this time are one line. */
const GATHER_MS = 100;
/** What looks at a thousand nodes that all change is made less often: no look takes more than this part of the time. */
const MOST = 1 / 50;
/** How often this host is asked what it warns of. */
const WARNINGS_MS = 5_000;
/** Whoever opens a page waits for its tables, and looking at the host would hold them up. */
const FIRST_WARNINGS_MS = 300;
const AGE_MS = 60_000;
/** How often figures are read that change by themselves; a rate needs two readings, so the second comes soon. */
const SAMPLE_MS = 5_000;
const FIRST_RATE_MS = 1_000;
const MAX_LOOKS = 16;

interface Live {
  readonly look: string;
  readonly table: WatchTable;
  source: RowSource;
  /** Ids of rows to make anew; undefined: all. */
  dirty: Set<string> | undefined;
  readers: number;
  /** Ends the reading of figures. */
  stop: () => void;
  /** When its changes were told last, and the end of the wait for the next time. */
  toldAt: number;
  /** How long it took to make what was told. */
  tookMs: number;
  cancelTelling: (() => void) | undefined;
}

const gone: RowSource = { ids: () => [], row: () => undefined, touched: () => [] };

export class WatchHub implements EngineWatch {
  readonly #ctx: EngineContext;
  readonly #warningsNow: () => Promise<readonly string[]>;
  readonly #live = new Map<string, Live>();
  #swarm: Swarm | undefined;
  #stopControl = () => {};
  #stops: (() => void)[] = [];
  #warnings: readonly string[] = [];
  #asking = false;
  readonly #told = new Emitter<void>();

  constructor(ctx: EngineContext, warnings: () => Promise<readonly string[]>) {
    this.#ctx = ctx;
    this.#warningsNow = warnings;
  }

  open(looks: readonly string[], signal: AbortSignal): AsyncIterable<WatchLine> {
    const names = [...new Set(looks)];
    if (names.length === 0) throw invalid("no topic specified: use for example ?topic=summary,services");
    if (names.length > MAX_LOOKS) throw invalid(`${names.length} topics requested: the limit is ${MAX_LOOKS}`);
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
    // Also where nobody ever reads.
    signal.addEventListener("abort", leave, { once: true });
    return this.#read(opened, signal, leave);
  }

  async *#read(opened: readonly Live[], signal: AbortSignal, leave: () => void): AsyncGenerator<WatchLine> {
    const seen = new Map<string, number>();
    let wake = deferred<void>();
    const stop = this.#told.on(() => wake.resolve());
    const end = () => wake.resolve();
    signal.addEventListener("abort", end, { once: true });
    try {
      while (!signal.aborted) {
        wake = deferred();
        for (const { look, table } of opened) {
          const line = table.after(seen.get(look));
          if (!line) continue;
          seen.set(look, line.at);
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

  #enter(look: string): Live {
    if (this.#live.size === 0) this.#begin();
    const known = this.#live.get(look);
    if (known) {
      known.readers++;
      return known;
    }
    try {
      const entry: Live = {
        look,
        table: new WatchTable(look),
        source: this.#source(look),
        dirty: undefined,
        readers: 1,
        stop: () => {},
        toldAt: Number.NEGATIVE_INFINITY,
        tookMs: 0,
        cancelTelling: undefined,
      };
      this.#live.set(look, entry);
      refresh(entry);
      entry.stop =
        look === "now" ? this.#ctx.clock.after(FIRST_WARNINGS_MS, () => void this.#askWarnings()) : this.#sample(entry);
      return entry;
    } finally {
      if (this.#live.size === 0) this.#end();
    }
  }

  #leave(entry: Live): void {
    if (--entry.readers > 0) return;
    this.#live.delete(entry.look);
    entry.stop();
    entry.cancelTelling?.();
    const { log } = this.#ctx;
    entry.source.close?.().catch((error) => log.warn(`${entry.look} goes on being read`, { error: messageOf(error) }));
    if (this.#live.size === 0) this.#end();
  }

  /** Reads an entry's figures for as long as somebody looks at it, one reading at a time. */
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
    })().catch((error) => log.warn("figures cannot be read", { error: messageOf(error) }));
    return () => stop.abort();
  }

  #source(look: string): RowSource {
    return look === "now"
      ? summarySource(this.#swarm, this.#ctx, () => this.#warnings)
      : sourceOf(look, this.#swarm, this.#ctx);
  }

  #begin(): void {
    const { clock, events } = this.#ctx;
    const node = this.#ctx.swarm()?.node;
    this.#follow(node);
    this.#stops = [
      node?.onChange(() => this.#follow(node)) ?? (() => {}),
      events.stream.on((event) => {
        for (const entry of this.#live.values()) if (entry.source.heard) this.#mark(entry, entry.source.heard(event));
      }),
      clock.every(WARNINGS_MS, () => void this.#askWarnings()),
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

  /** A manager's control comes and goes with the node's role. Without a quorum there is none, and what was known stays. */
  #follow(node: SwarmNode | undefined): void {
    const control = controlIfAny(node);
    const local = node?.local();
    const waits = !control && local?.isManager && local.state === "active";
    if (control !== this.#swarm?.control && !waits) {
      this.#stopControl();
      const swarm = control && { control, census: new TaskIndex(control), shared: new RowCache() };
      this.#swarm = swarm;
      this.#stopControl =
        control?.onChange((change) => {
          swarm?.census.apply(change);
          swarm?.shared.apply(change);
          for (const entry of this.#live.values()) this.#mark(entry, entry.source.touched(change));
        }) ?? (() => {});
      for (const entry of this.#live.values()) {
        // Figures of this host are no manager's.
        if (entry.source.sample) continue;
        try {
          entry.source = this.#source(entry.look);
        } catch {
          entry.source = gone;
        }
        this.#mark(entry, undefined);
      }
    }
    const now = this.#live.get("now");
    if (now) this.#mark(now, undefined);
  }

  async #askWarnings(): Promise<void> {
    if (this.#asking || !this.#live.has("now")) return;
    this.#asking = true;
    try {
      this.#warnings = await this.#warningsNow();
    } catch (error) {
      this.#warnings = [`the host could not be looked at: ${messageOf(error)}`];
    } finally {
      this.#asking = false;
    }
    const now = this.#live.get("now");
    if (now) this.#mark(now, undefined);
  }

  #mark(entry: Live, ids: readonly string[] | undefined): void {
    if (ids === undefined) entry.dirty = undefined;
    else for (const id of ids) entry.dirty?.add(id);
    if (entry.cancelTelling || entry.dirty?.size === 0) return;
    const { clock } = this.#ctx;
    // The first change after a quiet time is told at once; what happens in other looks is no disquiet.
    const next = entry.toldAt + Math.max(GATHER_MS, entry.tookMs / MOST);
    entry.cancelTelling = clock.after(Math.max(1, next - clock.steady()), () => {
      entry.cancelTelling = undefined;
      entry.toldAt = clock.steady();
      refresh(entry);
      entry.tookMs = clock.steady() - entry.toldAt;
      this.#told.emit();
    });
  }
}

function refresh(entry: Live): void {
  const { dirty, source, table } = entry;
  entry.dirty = new Set();
  if (dirty?.size === 0) return;
  for (const id of dirty ?? new Set([...source.ids(), ...table.ids()])) table.put(id, source.row(id));
}
