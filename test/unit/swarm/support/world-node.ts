/**
 * A node of `world.ts`: the real worker and task controller on a simulated machine. It gets its assignments straight from
 * the store and has no session, so that a test decides when the node is down. `test/sim` has nodes with sessions.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { TaskStatus } from "#proto/docker/swarmkit/types_pb.js";
import { nullLogger as log } from "../../../../src/base/log.ts";
import { HostExecutor } from "../../../../src/engine/swarm/executor.ts";
import { Attachments } from "../../../../src/swarm/agent/attachments.ts";
import { Reporter } from "../../../../src/swarm/agent/reporter.ts";
import { Worker } from "../../../../src/swarm/agent/worker.ts";
import { AssignmentSet } from "../../../../src/swarm/manager/serving/dispatcher/assignments.ts";
import type { StatusWriter } from "../../../../src/swarm/manager/serving/dispatcher/status.ts";
import { createSimEngine } from "../../../sim/fakes/engine.ts";
import { type Program, SimMachine } from "../../../sim/fakes/machine.ts";
import { imageOf } from "../../../sim/fakes/registry.ts";
import { memoryTaskDb } from "../../../support/memory-task-db.ts";
import type { Fate, World } from "./world.ts";

const image = imageOf({ build: 1, createdMs: 0, volumes: [] });

const programs: Record<Fate, Partial<Program>> = {
  run: {},
  fail: { exit: { atMs: 0, code: 1 } },
  reject: { failsAt: "create" },
  complete: { exit: { atMs: 10, code: 0 } },
};

export class WorldNode {
  readonly machine: SimMachine;
  readonly #world: World;
  readonly #assignments: AssignmentSet;
  readonly #worker: Worker;
  readonly #reporter: Reporter;
  readonly #tasks = new Map<string, Task>();
  readonly #changed = new Set<string>();
  /** The reports of a frozen node. */
  readonly #withheld = new Map<string, TaskStatus>();

  constructor(world: World, id: string, statuses: StatusWriter) {
    const { clock, store, frozen } = world;
    this.#world = world;
    this.machine = new SimMachine(id, clock, ({ taskId }) => ({
      startMs: world.startMs,
      stopMs: world.stopMs,
      health: { atMs: 0, result: "healthy" },
      ...programs[world.fate(this.#tasks.get(taskId) as Task)],
    }));
    this.machine.events.on(({ action, container: { taskId } }) => {
      if (action === "destroy" && !store.view.get("task", taskId)) this.#tasks.delete(taskId);
    });
    // Every image and every network is present.
    this.machine.images.find = () => image;
    const images = { find: async () => image, pull: async () => image.id, tagged: async () => undefined } as never;
    const engine = createSimEngine({ machine: this.machine, store: images, clock });
    const { stop } = engine.containers;
    // `stopMs` holds whatever the grace period.
    engine.containers.stop = (ref) => stop(ref, { timeout: 1 + world.stopMs / 1000 });
    const executor = new HostExecutor({
      engine,
      networks: { attachments: async () => [], renew: async () => new DisposableStack() } as never,
      clock,
      log,
      hostname: () => id,
      labels: {},
      genericResources: [],
      place: () => undefined,
    });
    this.#reporter = new Reporter(clock, log);
    this.#reporter.connect(async (updates) => {
      for (const { taskId, status } of updates) {
        if (frozen.has(id)) this.#withheld.set(taskId, status);
        else void statuses.task(taskId, status);
      }
    });
    this.#worker = new Worker({
      executor,
      attachments: new Attachments(),
      db: memoryTaskDb(),
      clock,
      log,
      report: (taskId, status, isTransitional) => this.#reporter.report(taskId, status, isTransitional),
      forget: (taskId) => this.#reporter.forget(taskId),
    });
    this.#assignments = new AssignmentSet(id);
    void this.#worker.apply(this.#assignments.complete(store.view));
  }

  changed(task: Task): void {
    this.#tasks.set(task.id, task);
    this.#changed.add(task.id);
  }

  /** Exchanges what has changed, unless the node is frozen. */
  sync(): void {
    if (this.#changed.size + this.#withheld.size === 0 || this.#world.frozen.has(this.machine.name)) return;
    for (const [taskId, status] of this.#withheld) this.#reporter.report(taskId, status);
    this.#withheld.clear();
    const message = this.#assignments.next(this.#world.store.view, [...this.#changed], []);
    this.#changed.clear();
    if (message) void this.#worker.apply(message);
  }
}
