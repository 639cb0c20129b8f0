/**
 * The simulated world under a test's script, with one database on one volume. Beyond the invariants, no second volume of
 * that name may ever be mountable, and every writer has every acknowledged row, also after a restore of the managers.
 */
import assert from "node:assert/strict";
import { inspect } from "node:util";
import type { VolumeMoveView } from "../../../src/swarm/volumes/move-views.ts";
import { RESTORED_ROWS, type SimDisk } from "../fakes/disk.ts";
import type { SimContainer } from "../fakes/machine.ts";
import { isUp } from "../invariants/observer.ts";
import type { Operation, Scenario } from "../scenario/types.ts";
import type { JobAccess, ProgramName } from "../scenario/workload.ts";
import { SimWorld } from "../world.ts";

export const VOLUME = "uploads";
export const DATABASE = "app_a";
export const database = { mount: "shared volume" } as const;

const SETTLE_MS = 15 * 60_000;

export class DatabaseWorld extends SimWorld {
  acknowledged = 0;
  /** False leaves only the invariants, for a test with several copies. */
  isScripted = true;
  /** Copies that the operator has given up with their node. */
  readonly #abandoned = new Set<string>();

  /** Deploys the stack and runs `play`. A failure has the end of the event log. */
  static async run<T>(seed: number, stack: Scenario["stack"], play: (world: DatabaseWorld) => Promise<T>): Promise<T> {
    using world = new DatabaseWorld({ seed, stack, secondWorker: true });
    try {
      await world.start();
      world.#watch();
      await world.perform({ do: "deploy" });
      await world.until("the database has rows", () => world.acknowledged > 3 && world.isRunning());
      const result = await play(world);
      world.#verify();
      return result;
    } catch (error) {
      throw new Error(`seed ${seed}: ${inspect(error, { depth: 0 })}\n${world.cluster.log.slice(-90).join("\n")}`);
    }
  }

  disk(name: string): SimDisk {
    return this.cluster.host(name).disk;
  }

  /** The node that the database's pin names. */
  get pinnedTo(): string {
    return this.swarm.pins.find(({ serviceName }) => serviceName === DATABASE)?.nodeId ?? "";
  }

  get records() {
    return this.cluster.view.all("cluster")[0]?.volumeMoves ?? [];
  }

  get mountable(): string[] {
    return this.cluster.hosts.flatMap(({ name, disk }) =>
      disk.isMountable(VOLUME) && !this.#abandoned.has(name) ? name : [],
    );
  }

  tasksOf(name: string) {
    const { view } = this.cluster;
    return view.tasksOfService(view.byName("service", name)?.id ?? "");
  }

  /** Whether the service has a task that runs, by the store and in fact. */
  isRunning(name = DATABASE): boolean {
    return this.tasksOf(name).some(
      (task) => isUp(task) && this.cluster.host(task.nodeId).machine.running.some(({ taskId }) => taskId === task.id),
    );
  }

  abandon(host: string): void {
    this.#abandoned.add(host);
  }

  #verify(): void {
    assert.deepEqual([...this.violations, ...this.cluster.errors], []);
  }

  async until(what: string, holds: () => boolean): Promise<void> {
    for (const deadline = this.cluster.now + SETTLE_MS; !holds(); await this.cluster.time.advanceAsync(200)) {
      this.#verify();
      assert.ok(this.cluster.now < deadline, `never true: ${what}`);
    }
  }

  /** Waits until the faults are over and no transfer has state left, on the managers or on a node. */
  async settle(): Promise<void> {
    const isOpen = () => this.cluster.hosts.some(({ name, disk }) => disk.open.size > 0 && !this.#abandoned.has(name));
    const hasEnded = () => this.records.every((move) => move.sourceEnded && move.targetEnded && move.resumedAt);
    await this.until(
      "all has ended",
      () => this.cluster.now > this.cluster.faultyUntil + 3_000 && hasEnded() && !isOpen(),
    );
  }

  /** Exactly one copy can be mounted, it is complete, and the database runs on it. */
  async isServed(): Promise<void> {
    await this.until("the database runs", () => this.isRunning());
    assert.deepEqual(this.mountable, [this.cluster.host(this.pinnedTo).name]);
    assert.equal(this.disk(this.pinnedTo).rowsOf(VOLUME), this.acknowledged);
  }

  begin(operation: Operation): Promise<void> {
    return this.operator.perform(operation);
  }

  perform(operation: Operation): Promise<void> {
    return this.finish(this.begin(operation));
  }

  call(method: string, url: string, body?: unknown) {
    return this.finish(this.operator.call(method, url, body));
  }

  /** In the background. A refusal is only logged. */
  tryCall(method: string, url: string, body?: unknown): void {
    void this.operator.tolerate(this.operator.call(method, url, body));
  }

  move(node: string, more = ""): Promise<VolumeMoveView> {
    return this.call("POST", `/skein/v1/services/${DATABASE}/move?slot=1&node=${node}${more}`);
  }

  /** Any node but the database's, chosen by the seed. */
  otherNode(): string {
    const others = this.cluster.hosts.map(({ name }) => name).filter((name) => name !== this.pinnedTo);
    return others[Math.floor(this.cluster.random() * others.length)] as string;
  }

  /** The spec of a job that mounts the volume. */
  jobSpec(access: JobAccess, program: ProgramName, labels: Record<string, string> = {}, volume = VOLUME) {
    return this.operator.jobSpec({ access, program, volume, labels });
  }

  #watch(): void {
    const { cluster } = this;
    const checkRows = ({ host, request }: SimContainer, rows: number) => {
      if (this.isScripted && rows !== this.acknowledged)
        this.violate("script", `${request.name} runs on ${host} with a stale or empty copy`);
    };
    const checkCopies = () => {
      if (this.isScripted && this.mountable.length > 1)
        this.violate("script", `the volume can be mounted on ${this.mountable.join(" and ")}`);
    };
    cluster.rowWrites.on(({ container, volume, rows }) => {
      if (volume !== VOLUME || this.#abandoned.has(container.host)) return;
      checkRows(container, rows - 1);
      this.acknowledged = rows;
    });
    cluster.containerEvents.on(({ action, container }) => {
      checkCopies();
      if (action === "start" && container.mounts.some(({ source }) => source === VOLUME))
        checkRows(container, this.disk(container.host).rowsOf(VOLUME));
    });
    cluster.points.on(() => {
      checkCopies();
      // A restore is acknowledged when it is in place.
      if (this.mountable.some((host) => this.disk(host).rowsOf(VOLUME) === RESTORED_ROWS))
        this.acknowledged = RESTORED_ROWS;
    });
  }
}
