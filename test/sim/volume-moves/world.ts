/**
 * A simulated swarm whose nodes can move volumes, with a database that keeps writing rows. It checks throughout that at
 * most one copy can be mounted, and that every writer has every acknowledged row.
 */
import assert from "node:assert/strict";
import { inspect } from "node:util";
import { VolumeMove_Phase } from "#proto/docker/swarmkit/objects_pb.js";
import { Emitter, orAbort } from "../../../src/base/async.ts";
import { SkeinError, unavailable } from "../../../src/base/errors.ts";
import { sleep, timeLimit } from "../../../src/base/time/clock.ts";
import { imageRequestOf } from "../../../src/swarm/move-nodes.ts";
import type { MoveNodes } from "../../../src/swarm/volume-move-status.ts";
import type { VolumeMoveView } from "../../../src/swarm/volume-move-views.ts";
import type { VolumeTransfers } from "../../../src/swarm/volume-transfers.ts";
import { SimCluster } from "../cluster/cluster.ts";
import { logEvents } from "../event-log.ts";
import { replaceAmbient } from "../fakes/ambient.ts";
import type { SimContainer } from "../fakes/machine.ts";
import type { SimProcess } from "../fakes/process.ts";
import { isUp, Observer } from "../invariants/observer.ts";
import { Operator } from "../scenario/operator.ts";
import type { Operation, Scenario } from "../scenario/types.ts";
import { imageName, programOf } from "../scenario/workload.ts";
import { SimDisk } from "./disk.ts";

export const VOLUME = "uploads";
export const DATABASE = "app_a";
export const database = { stay: true, mount: "shared volume" } as const;
/** What the job of a restore writes. No database gets that far. */
export const RESTORED_ROWS = 1_000_000;

const WRITE_MS = 250;
const REQUEST_TIMEOUT_MS = 30_000;
const SETTLE_MS = 15 * 60_000;

const nameOf = ({ request }: SimContainer) => request.config.Labels["com.docker.swarm.service.name"] ?? "";
export const mountsVolume = ({ mounts }: SimContainer) => mounts.some(({ source }) => source === VOLUME);

export class MoveWorld {
  readonly cluster: SimCluster;
  readonly disks: ReadonlyMap<string, SimDisk>;
  /** Each request to a node before and after it takes effect, and each change of a stored move. */
  readonly points: Emitter<string>;
  acknowledged = 0;
  #operator: Operator | undefined;
  readonly #violations: string[] = [];
  /** Copies that the operator has given up with their node. */
  readonly #abandoned = new Set<string>();

  private constructor(seed: number) {
    const cluster = new SimCluster(seed, ["w1", "w2", "m1", "m2"], programOf);
    this.cluster = cluster;
    this.points = new Emitter((error) => cluster.errors.push(error));
    this.disks = new Map(
      cluster.hosts.map((host) => [host.name, new SimDisk(cluster, host, (name) => this.disk(name))]),
    );
    cluster.moveNodesOf = (process) => this.#nodesOf(process);
    for (const host of cluster.hosts) host.canMoveVolumes = true;
  }

  /** Deploys the stack and runs `play`. A failure has the end of the event log. */
  static async run<T>(seed: number, stack: Scenario["stack"], play: (world: MoveWorld) => Promise<T>): Promise<T> {
    const world = new MoveWorld(seed);
    const { cluster } = world;
    using _ = replaceAmbient(cluster.random, () => Math.floor(cluster.now));
    try {
      await cluster.start();
      world.#operator = new Operator(cluster, stack);
      logEvents(new Observer(cluster, world.#operator));
      world.#watch();
      await world.perform({ do: "deploy" });
      await world.until("the database has rows", () => world.acknowledged > 3 && world.isRunning());
      const result = await play(world);
      world.#verify();
      return result;
    } catch (error) {
      throw new Error(`seed ${seed}: ${inspect(error, { depth: 0 })}\n${cluster.log.slice(-90).join("\n")}`);
    }
  }

  disk(name: string): SimDisk {
    return this.disks.get(name) ?? assert.fail(`no host ${name}`);
  }

  /** The node that the database's pin names. */
  get pinnedTo(): string {
    const pins = this.cluster.view.all("cluster")[0]?.volumePins ?? [];
    return pins.find(({ serviceName }) => serviceName === DATABASE)?.nodeId ?? "";
  }

  get records() {
    return this.cluster.view.all("cluster")[0]?.volumeMoves ?? [];
  }

  get mountable(): string[] {
    return [...this.disks].flatMap(([name, disk]) =>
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

  violate(message: string): void {
    this.cluster.record(`VIOLATION: ${message}`);
    this.#violations.push(message);
  }

  #verify(): void {
    assert.deepEqual([...new Set(this.#violations), ...this.cluster.errors], []);
  }

  async until(what: string, holds: () => boolean): Promise<void> {
    for (const deadline = this.cluster.now + SETTLE_MS; !holds(); await this.cluster.time.advanceAsync(200)) {
      this.#verify();
      assert.ok(this.cluster.now < deadline, `never true: ${what}`);
    }
  }

  /** Waits until the faults are over and no transfer has state left, on the managers or on a node. */
  async settle(): Promise<void> {
    const isOpen = () => [...this.disks].some(([name, { open }]) => open.size > 0 && !this.#abandoned.has(name));
    const hasEnded = () => this.records.every((move) => move.sourceEnded && move.targetEnded && move.resumedAt);
    await this.until(
      "all has ended",
      () => this.cluster.now > this.cluster.faultyUntil + 3_000 && hasEnded() && !isOpen(),
    );
  }

  /** Exactly one copy can be mounted, it is complete, and the database runs on it. */
  async isServed(): Promise<void> {
    await this.until("the database runs", () => this.isRunning());
    assert.deepEqual(this.mountable, [this.pinnedTo]);
    assert.equal(this.disk(this.pinnedTo).rowsOf(VOLUME), this.acknowledged);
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

  begin(operation: Operation): Promise<void> {
    return this.#operator?.perform(operation) ?? assert.fail("not started");
  }

  perform(operation: Operation): Promise<void> {
    return this.finish(this.begin(operation));
  }

  /** Throws the API's error. */
  async send(method: string, url: string, body?: unknown) {
    const manager = this.cluster.managers.find(({ daemon, isOnline }) => daemon && isOnline);
    if (!manager?.daemon) throw unavailable("no manager is reachable");
    using limit = timeLimit(this.cluster.time, 2 * REQUEST_TIMEOUT_MS);
    return await orAbort(manager.daemon.request(method, url, body), limit.signal).catch((error) => {
      throw limit.signal.aborted ? unavailable(`no response to ${url}`) : error;
    });
  }

  call(method: string, url: string, body?: unknown) {
    return this.finish(this.send(method, url, body));
  }

  /** In the background. A refusal is only logged. */
  tryCall(method: string, url: string, body?: unknown): void {
    this.send(method, url, body).catch((error) => {
      if (error instanceof SkeinError) this.cluster.record(`refused: ${error.message}`);
      else this.cluster.errors.push(error);
    });
  }

  move(node: string, more = ""): Promise<VolumeMoveView> {
    return this.call("POST", `/skein/v1/services/${DATABASE}/move?slot=1&node=${node}${more}`);
  }

  /** Any node but the database's, chosen by the seed. */
  otherNode(): string {
    const others = [...this.disks.keys()].filter((name) => name !== this.pinnedTo);
    return others[Math.floor(this.cluster.random() * others.length)] as string;
  }

  /** The spec of a job that mounts the volume. */
  jobSpec(access: string, program: string, labels: Record<string, string> = {}, volume = VOLUME) {
    const Mounts = [{ Type: "volume", Source: volume, Target: "/data", ReadOnly: access !== "replace" }];
    return {
      Name: "job",
      Labels: { "skein.volume.access": access, ...labels },
      Mode: { ReplicatedJob: { MaxConcurrent: 1, TotalCompletions: 1 } },
      TaskTemplate: {
        ContainerSpec: { Image: imageName("a", {}), Args: [program], Mounts },
        RestartPolicy: { Condition: "none" },
      },
    };
  }

  #watch(): void {
    const { cluster } = this;
    const writers = () =>
      cluster.hosts
        .flatMap(({ machine }) => machine.running)
        .filter((one) => mountsVolume(one) && nameOf(one) !== "job" && !this.#abandoned.has(one.host));
    cluster.time.every(WRITE_MS, () => {
      for (const container of writers()) {
        const disk = this.disk(container.host);
        this.#checkComplete(container);
        disk.rows.set(disk.host.machine.volumes.get(VOLUME), ++this.acknowledged);
      }
    });
    cluster.containerEvents.on(({ action, container }) => {
      this.#checkCopies();
      if (action === "start" && mountsVolume(container)) this.#checkComplete(container);
      const staging = container.mounts.find(({ source }) => this.disk(container.host).staged.has(source));
      if (action === "die" && staging) {
        this.disk(container.host).staged.set(staging.source, container.exitCode === 0 ? RESTORED_ROWS : 1);
      }
    });
    const seen = new Map<string, string>();
    cluster.changes.on(({ kind, object }) => {
      for (const move of kind === "cluster" ? object.volumeMoves : []) {
        const ended = `${move.targetEnded ? ", target ended" : ""}${move.sourceEnded ? ", source ended" : ""}`;
        const state = `stored ${VolumeMove_Phase[move.phase]}, pass ${move.pass}${ended} ${move.error}`.trim();
        if (seen.get(move.id) === state) continue;
        seen.set(move.id, state);
        this.#reach(state);
      }
    });
  }

  #checkComplete(container: SimContainer): void {
    const rows = this.disk(container.host).rowsOf(VOLUME);
    if (rows !== this.acknowledged)
      this.violate(`${nameOf(container)} runs on ${container.host} with a stale or empty copy`);
  }

  #checkCopies(): void {
    if (this.mountable.length > 1) this.violate(`the volume can be mounted on ${this.mountable.join(" and ")}`);
  }

  #reach(point: string): void {
    this.cluster.record(`POINT ${point}`);
    this.points.emit(point);
  }

  /** A request takes effect even if its caller has died meanwhile, and its response can be lost. */
  async #request<T>(caller: SimProcess, nodeId: string, name: string, work: () => Promise<T>): Promise<T> {
    const { network, time } = this.cluster;
    const { daemon } = this.cluster.host(nodeId);
    await sleep(caller, 1);
    if (!daemon || !network.reaches(caller.host, nodeId)) throw unavailable(`node ${nodeId} is unreachable`);
    const { promise, resolve, reject } = Promise.withResolvers<T>();
    const serve = async () => {
      await sleep(daemon.process, 1 + network.latencyMs(caller, daemon.process));
      this.#reach(`before ${name} on ${nodeId}`);
      await sleep(daemon.process, 1);
      const result = await work();
      // A restore is acknowledged when it is in place.
      if (this.disk(nodeId).isMountable(VOLUME) && this.disk(nodeId).rowsOf(VOLUME) === RESTORED_ROWS) {
        this.acknowledged = RESTORED_ROWS;
      }
      this.#checkCopies();
      this.#reach(`after ${name} on ${nodeId}`);
      await sleep(daemon.process, 1 + network.latencyMs(daemon.process, caller));
      if (network.reaches(nodeId, caller.host)) resolve(result);
    };
    serve().catch(reject);
    const cancel = time.after(REQUEST_TIMEOUT_MS, () => reject(unavailable(`node ${nodeId} did not respond`)));
    const off = daemon.process.killed.on(() => reject(unavailable(`node ${nodeId} closed the connection`)));
    return await promise.finally(() => {
      cancel();
      off();
      return sleep(caller, 1);
    });
  }

  #nodesOf(caller: SimProcess): MoveNodes {
    return {
      transfers: (nodeId) =>
        new Proxy({} as VolumeTransfers, {
          get:
            (_, method: keyof VolumeTransfers) =>
            (...given: never[]) =>
              this.#request(caller, nodeId, method, () =>
                Reflect.apply(this.disk(nodeId)[method], this.disk(nodeId), given),
              ),
        }),
      fetchImage: (nodeId, task) =>
        this.#request(caller, nodeId, "fetch", async () => {
          await this.cluster.host(nodeId).daemon?.request("POST", "/skein/v1/images/fetch", imageRequestOf(task));
        }),
    };
  }
}
