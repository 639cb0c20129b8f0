/**
 * The kernel is held to the state: every 30 s all namespaces are compared with their plans, tables of nftables included,
 * many sandboxes in turns, and those that somebody touched (`drift.ts`) at once. What differed is mended, counted, logged and told.
 */
import { Mutex } from "../../base/async.ts";
import { createYielder } from "../../base/yield.ts";
import { messageOf } from "../../base/errors.ts";
import { pushAll } from "../../base/collections/list.ts";
import { MountWatch } from "../../kernel/mounts/mount-watch.ts";
import type { Core } from "../core.ts";
import { describe } from "../reconcile/diff.ts";
import type { OpenNamespace } from "../reconcile/namespaces.ts";
import type { Drifted } from "../reconcile/reconciler.ts";
import type { Depth } from "../reconcile/snapshot.ts";
import { Drift, DRIFT_POLL_INTERVAL_MS } from "./drift.ts";
import type { Repairs } from "./repairs.ts";
import type { NamespaceKey } from "../state.ts";

/** How often every namespace is compared with its plan. */
const PASS_MS = 30_000;
const MANY_LINKS = 300;
const MANY_PEERS = 1_000;
const PASSES_AT_MANY = 20;
/** Of so many sandboxes a pass lists all that is in them, whether or not anything has happened there. */
const SANDBOXES_A_PASS = 20;

export interface PeriodicResyncParts {
  readonly core: Core;
  readonly repairs: Repairs;
  /** First of a pass: what plans are computed from, and what no plan covers. */
  readonly before: () => Promise<void>;
  /** Puts back pins of namespaces that somebody removed, and the namespaces themselves; gives what was missing. */
  readonly repin: (which: "pins" | "all") => readonly (readonly [NamespaceKey, string])[];
  /** Of each look: cheap. */
  readonly look: () => void;
  /** Last of a pass. */
  readonly after: () => void;
}

export class PeriodicResync {
  readonly #parts: PeriodicResyncParts;
  readonly #cancelLook: () => void;
  readonly #cancelPass: () => void;
  readonly #passes = new Mutex();
  readonly #mounts = new MountWatch();
  /** What was there before the daemon was compared once; only from then on is a difference somebody's doing. */
  #restored = false;
  #closed = false;
  /** By namespace that is large: how many passes have come by. */
  readonly #visits = new WeakMap<OpenNamespace, number>();
  /** The sandboxes, that which has waited longest first. */
  readonly #queue = new Set<NamespaceKey>();

  constructor(parts: PeriodicResyncParts) {
    this.#parts = parts;
    const { clock, log } = parts.core;
    const drift = new Drift(parts.core, (key, depth) =>
      this.#passes.run(() => this.#mend(key, depth, "drift").then(() => {})),
    );
    const look = async () => {
      parts.look();
      if (this.#mounts.touched()) this.#repin("drift", "pins");
      await drift.look();
    };
    this.#cancelLook = clock.every(DRIFT_POLL_INTERVAL_MS, () => {
      if (!this.#restored) return;
      look().catch((error) => log.error("failed to check for drift", { error: messageOf(error) }));
    });
    this.#cancelPass = clock.every(PASS_MS, () => {
      if (!this.#restored) return;
      this.pass().catch((error) => log.error("periodic network resync failed", { error: messageOf(error) }));
    });
  }

  /** The first pass. What it finds is no drift: it was never there, or the daemon was away. */
  async restore(): Promise<void> {
    await this.#passes.run(() => this.#pass("restored"));
  }

  /** One pass over every namespace; gives what it did, be it for a change of our own that was on its way. */
  pass(): Promise<string[]> {
    return this.#passes.run(() => this.#pass("drift"));
  }

  async #pass(reason: "restored" | "drift"): Promise<string[]> {
    const { core, before, after } = this.#parts;
    core.retryLeg();
    await core.sweep();
    await before();
    const mended = this.#repin(reason, "all");
    // Nothing is known to be loaded yet, so all tables are: a listing would only delay it.
    const depth = reason === "drift" ? "deep" : "quick";
    // Nothing here waits by itself, and the containers' name server is on this thread.
    const breathe = createYielder();
    const keys = core.namespaces.keys();
    const waiting = reason === "drift" ? this.#waiting(keys) : undefined;
    for (const key of keys) {
      await breathe();
      if (this.#closed) return mended;
      if (depth === "deep") await core.lookIntoLarge(key);
      pushAll(mended, await this.#mend(key, this.#spared(key) ?? (waiting?.has(key) ? "plan" : depth), reason));
    }
    after();
    this.#restored = true;
    return mended;
  }

  /** The kernel tells who touches devices and their entries, so that thousands are listed by one pass of several only. */
  #spared(key: NamespaceKey): Depth | undefined {
    const open = this.#parts.core.namespaces.find(key);
    const hasManyLinks = key === "host" && (open?.settled?.links.length ?? 0) > MANY_LINKS;
    if (!open || !(hasManyLinks || (open.entries?.fdb.length ?? 0) > MANY_PEERS)) return undefined;
    const visits = this.#visits.get(open) ?? 0;
    this.#visits.set(open, visits + 1);
    if (visits % PASSES_AT_MANY === 0) return undefined;
    return hasManyLinks ? "change" : "quick";
  }

  /** Likewise sandboxes are listed in turns, for the little that it does not tell of: sysctls, sizes of packets. */
  #waiting(keys: readonly NamespaceKey[]): ReadonlySet<NamespaceKey> {
    const sandboxes = new Set(keys.filter((key) => key.startsWith("sandbox/")));
    for (const key of this.#queue) if (!sandboxes.has(key)) this.#queue.delete(key);
    for (const key of sandboxes) this.#queue.add(key);
    const waiting = [...this.#queue];
    const due = waiting.splice(0, Math.max(SANDBOXES_A_PASS, Math.ceil(waiting.length / PASSES_AT_MANY)));
    for (const key of due) this.#queue.delete(key);
    for (const key of due) this.#queue.add(key);
    return new Set(waiting);
  }

  #repin(reason: "restored" | "drift", which: "pins" | "all"): string[] {
    const mended = this.#parts.repin(which);
    if (reason === "drift") for (const [namespace, difference] of mended) this.#tell(namespace, [difference]);
    return mended.map(([namespace, difference]) => `${namespace}: ${difference}`);
  }

  async #mend(key: NamespaceKey, depth: Depth, reason: "restored" | "drift"): Promise<string[]> {
    const { core } = this.#parts;
    const mended: string[] = [];
    const drift = new Map<NamespaceKey, string[]>();
    const drifted: Drifted = (namespace, steps) => {
      if (steps.length > 0) drift.set(namespace, [...(drift.get(namespace) ?? []), ...steps.map(describe)]);
    };
    try {
      for (const [namespace, differences] of await core.settle([key], depth, drifted))
        pushAll(
          mended,
          differences.map((difference) => `${namespace}: ${difference}`),
        );
      if (reason === "drift") for (const [namespace, differences] of drift) this.#tell(namespace, differences);
    } catch (error) {
      core.log.error("failed to reconcile a network namespace", { namespace: key, error: messageOf(error) });
    }
    return mended;
  }

  #tell(namespace: NamespaceKey, differences: string[]): void {
    const { core, repairs } = this.#parts;
    repairs.add(namespace, differences, core.clock.now());
    const text = differences.join("; ");
    core.log.warn("repaired drift", { namespace, differences: text, repairs: repairs.counts() });
    core.events.emit({ kind: "drift", namespace, differences, total: repairs.total });
  }

  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#cancelPass();
    this.#cancelLook();
    this.#mounts[Symbol.dispose]();
  }
}
