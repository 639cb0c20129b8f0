/** A simulated swarm with its operator, under all invariants. Only one may exist at a time in a process. */
import { hostNames, SimCluster } from "./cluster/cluster.ts";
import { logEvents } from "./event-log.ts";
import { replaceAmbient } from "./fakes/ambient.ts";
import * as invariants from "./invariants/index.ts";
import { Observer } from "./invariants/observer.ts";
import { Operator } from "./scenario/operator.ts";
import { Outside } from "./scenario/outside.ts";
import type { Scenario } from "./scenario/types.ts";
import { special } from "./scenario/workload.ts";

export interface Violation {
  readonly invariant: string;
  readonly message: string;
}

export class SimWorld implements Disposable {
  readonly cluster: SimCluster;
  readonly operator: Operator;
  readonly outside = new Outside(() => this.cluster);
  readonly swarm: Observer;
  /** The first violation of each invariant. */
  readonly violations: Violation[] = [];
  readonly #ambient: Disposable;

  constructor({ seed, stack, secondWorker, fastClock, historyLimit }: Omit<Scenario, "steps">) {
    const names = [...hostNames, ...(secondWorker ? ["w2"] : [])];
    const cluster = new SimCluster(seed, names, (container) => this.outside.programOf(container));
    cluster.historyLimit = historyLimit ?? cluster.historyLimit;
    for (const { name, machine, timing } of cluster.hosts) {
      if (name !== special.host) machine.missingPaths.add(special.path);
      if (name === fastClock) timing.skewMs = 120_000;
    }
    this.cluster = cluster;
    this.operator = new Operator(cluster, stack);
    this.swarm = new Observer(cluster, this.operator, this.outside);
    this.#ambient = replaceAmbient(cluster.random, () => Math.floor(cluster.now));
  }

  async start(): Promise<void> {
    await this.cluster.start();
    this.swarm.start();
    logEvents(this.swarm);
    for (const [name, invariant] of Object.entries(invariants))
      invariant(this.swarm, (message) => this.violate(name, message));
  }

  violate(invariant: string, message: string): void {
    if (this.violations.some((one) => one.invariant === invariant)) return;
    this.violations.push({ invariant, message });
    this.cluster.record(`VIOLATION of ${invariant}: ${message}`);
  }

  /** Lets virtual time pass until `work` has settled. */
  async finish<T>(work: Promise<T>): Promise<T> {
    let isDone = false;
    void work
      .catch(() => {})
      .then(() => {
        isDone = true;
      });
    while (!isDone) await this.cluster.time.advanceAsync(10);
    return await work;
  }

  [Symbol.dispose](): void {
    this.#ambient[Symbol.dispose]();
  }
}
