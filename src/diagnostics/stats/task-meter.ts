/** Turns the counters of this node's tasks into what each service has used. */
import { STACK_LABEL } from "../../base/policy/identity.ts";
import { readText } from "../../base/storage/file.ts";
import { netCounters } from "../../engine/containers/stats.ts";
import type { EngineContext } from "../../engine/context.ts";
import type { Container, ContainerRun } from "../../engine/store/container.ts";
import { SERVICE_NAME_LABEL } from "../../engine/swarm/container.ts";
import type { EngineEvent } from "../../engine/types.ts";
import { openNetNs } from "../../kernel/netns.ts";
import type { StatsCell } from "../../swarm/calls/stats-calls.ts";

/** A task may end before the next sample, and systemd removes its cgroup at once. */
const earlySamplesMs = [1_000, 3_000, 6_000];

export type AddStats = (service: string, stack: string, values: Partial<StatsCell>) => void;

interface MeteredTask {
  readonly container: Container;
  readonly run: ContainerRun;
  readonly service: string;
  readonly stack: string;
  /** Undefined for a task that ran before this daemon, whose counters so far belong to an unknown time. */
  counters: Record<"cpuMs" | "throttledMs" | "received" | "sent", number> | undefined;
  memory: number;
  /** The kills that have been added or that predate this daemon, and the time of the last event, in seconds. */
  readonly oom: { kills: number; at?: number };
  cancels: (() => void)[];
}

export function trafficIn(procNetDev: string): { received: number; sent: number } {
  const links = Object.values(netCounters(procNetDev)) as Record<string, number>[];
  const sum = (name: string) => links.reduce((total, link) => total + (link[name] ?? 0), 0);
  return { received: sum("rx_bytes"), sent: sum("tx_bytes") };
}

export class TaskMeter implements Disposable {
  readonly #ctx: EngineContext;
  readonly #add: AddStats;
  readonly #tasks = new Map<string, MeteredTask>();
  /** The memory of each service's tasks, and until when its time has been counted. */
  readonly #services = new Map<string, { tasks: number; memory: number; countedAt: number }>();
  readonly #stopListening: () => void;

  constructor(ctx: EngineContext, add: AddStats) {
    this.#ctx = ctx;
    this.#add = add;
    this.#stopListening = ctx.events.stream.on((event) => this.#onEvent(event));
  }

  /** The running tasks of a service. */
  containersOf(service: string): Container[] {
    return [...this.#tasks.values().flatMap((task) => (task.service === service ? [task.container] : []))];
  }

  /** Reads all tasks, and calls `pause` between them. */
  async sample(pause: () => Promise<void> | undefined): Promise<void> {
    for (const container of this.#ctx.registry.all()) {
      const task = this.#tasks.get(container.id) ?? this.#track(container);
      if (task && task.run === container.run) this.#read(task);
      await pause();
    }
    for (const task of this.#tasks.values()) this.#report(task);
  }

  #track(container: Container): MeteredTask | undefined {
    const { run, record } = container;
    const { [SERVICE_NAME_LABEL]: service, [STACK_LABEL]: stack = "" } = record.config.Labels;
    if (!run || !record.task || !service) return undefined;
    const oom = { kills: run.process.oomKills?.() ?? 0 };
    const task: MeteredTask = { container, run, service, stack, counters: undefined, memory: 0, oom, cancels: [] };
    this.#tasks.set(container.id, task);
    this.#services.getOrInsert(service, { tasks: 0, memory: 0, countedAt: this.#ctx.clock.steady() }).tasks++;
    // The container leaves its networks soon after this.
    void run.process.exit.then(() => this.#read(task, { oomKilled: false })).catch(() => {});
    return task;
  }

  #onEvent({ type, action, id, attributes, at }: EngineEvent): void {
    if (type !== "container" || !["start", "oom", "die"].includes(action)) return;
    const container = this.#ctx.registry.byId(id);
    const task = this.#tasks.get(id) ?? (container && this.#track(container));
    if (!task) return;
    const { service, stack } = task;
    if (action === "start") {
      task.counters = { cpuMs: 0, throttledMs: 0, received: 0, sent: 0 };
      task.oom.kills = 0;
      const sample = () => {
        this.#read(task);
        this.#report(task);
      };
      task.cancels = earlySamplesMs.map((ms) => this.#ctx.clock.after(ms, sample));
    } else if (action === "oom") {
      task.oom.at = at / 1000;
      this.#read(task, { oomKilled: true });
      this.#report(task);
    } else {
      const { health, isTaskShutdown } = task.container;
      const wasAsked = isTaskShutdown || this.#ctx.ending.signal.aborted;
      if (health?.status === "unhealthy" || (!wasAsked && attributes.exitCode !== "0"))
        this.#add(service, stack, { failures: 1 });
      else if (!wasAsked) this.#add(service, stack, { exits: 1 });
      this.#report(task);
      this.#forget(task);
    }
  }

  /** `ending` is set if the process may be gone. */
  #read(task: MeteredTask, ending?: { oomKilled: boolean }): void {
    const { container, run, service, stack, counters: before } = task;
    const state = this.#services.get(service);
    if (!state || this.#tasks.get(container.id) !== task) return;
    this.#countKills(task);
    const usage = run.process.usage?.();
    // The growth that led to a kill is rarely sampled. The kernel had dropped the cache by then.
    const memory = ending?.oomKilled
      ? Math.max(task.memory, run.process.peakMemory?.() ?? container.record.hostConfig.Memory)
      : ending
        ? task.memory
        : (usage?.memory ?? task.memory);
    state.memory += memory - task.memory;
    task.memory = memory;
    const traffic = trafficIn(this.#netDev(task, ending !== undefined));
    if (!usage && !before) return;
    const now = {
      cpuMs: usage ? usage.cpuNs / 1e6 : (before?.cpuMs ?? 0),
      throttledMs: usage ? usage.throttledNs / 1e6 : (before?.throttledMs ?? 0),
      // A namespace that is gone reads as zero.
      received: traffic.received || (before?.received ?? 0),
      sent: traffic.sent || (before?.sent ?? 0),
    };
    task.counters = now;
    if (!before) return;
    const since = (field: keyof typeof now) => Math.max(0, now[field] - before[field]);
    this.#add(service, stack, {
      cpuMs: since("cpuMs"),
      throttledMs: since("throttledMs"),
      received: since("received"),
      sent: since("sent"),
    });
  }

  /** An event can precede its kill, or follow the cgroup's removal. */
  #countKills({ run, service, stack, oom }: MeteredTask): void {
    if (oom.at === undefined) return;
    const kills = Math.max(1, oom.kills, run.process.oomKills?.() ?? 0);
    if (kills > oom.kills) this.#add(service, stack, { oomKills: kills - oom.kills, oomAt: oom.at });
    oom.kills = kills;
  }

  #netDev({ container, run }: MeteredTask, mayBeGone: boolean): string {
    // On the host's network, a task has no counters of its own.
    const path = this.#ctx.network.sandbox(container.id)?.path;
    if (!path) return "";
    if (!mayBeGone) return readText(`/proc/${run.process.pid}/net/dev`);
    try {
      using ns = openNetNs(path);
      return ns.run(() => readText("/proc/thread-self/net/dev"));
    } catch {
      return "";
    }
  }

  /** Adds the service's memory, and the time for which it has had a task. */
  #report({ service, stack }: MeteredTask): void {
    const state = this.#services.get(service);
    if (!state) return;
    const now = this.#ctx.clock.steady();
    this.#add(service, stack, { memory: state.memory, ms: now - state.countedAt });
    state.countedAt = now;
  }

  #forget({ container, service, memory, cancels }: MeteredTask): void {
    for (const cancel of cancels) cancel();
    this.#tasks.delete(container.id);
    const state = this.#services.get(service);
    if (!state) return;
    state.memory -= memory;
    if (--state.tasks === 0) this.#services.delete(service);
  }

  [Symbol.dispose](): void {
    this.#stopListening();
    for (const task of this.#tasks.values()) this.#forget(task);
  }
}
