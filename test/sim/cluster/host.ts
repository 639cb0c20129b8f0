/** A simulated host: its machine, its daemon, and the outages that are in effect. */
import { sleep } from "../../../src/base/time/clock.ts";
import { memoryTaskDb } from "../../support/memory-task-db.ts";
import { SimDisk } from "../fakes/disk.ts";
import type { SimMachine } from "../fakes/machine.ts";
import { type HostTiming, SimProcess } from "../fakes/process.ts";
import type { SimCluster } from "./cluster.ts";
import { SimDaemon } from "./daemon.ts";

export type Outage = "daemon restart" | "power loss" | "partition";

/** About how long gossip takes to suspect a host. */
const SUSPICION_MS = 900;
const LEAVE_MS = 2_000;
const JOIN_MS = 500;

export class SimHost {
  readonly name: string;
  readonly address: string;
  readonly isManager: boolean;
  readonly machine: SimMachine;
  readonly disk: SimDisk;
  /** One for each time that it has joined. */
  readonly nodeIds: string[];
  taskDb = memoryTaskDb();
  readonly timing: HostTiming = { skewMs: 0, stalledUntil: 0, lateMs: 0 };
  daemon: SimDaemon | undefined;
  canMoveVolumes = true;
  /** What its next daemon does not advertise, like an older version. */
  readonly lacksFeatures = new Set<string>();
  /** When a leader has received its heartbeats. */
  readonly heartbeats = [0];
  lastSessionAt = 0;
  /** The end of its latest power loss or partition, and of its latest fault of any kind. They may lie in the future. */
  offlineUntil = 0;
  faultyUntil = 0;
  readonly #cluster: SimCluster;
  readonly #outages: Record<Outage, number> = { "daemon restart": 0, "power loss": 0, partition: 0 };
  #silentSince: number | undefined;

  constructor(cluster: SimCluster, machine: SimMachine, address: string) {
    this.#cluster = cluster;
    this.machine = machine;
    machine.seesDatabases = () => !this.lacksFeatures.has("database-check");
    this.name = machine.name;
    this.isManager = machine.name.startsWith("m");
    this.address = address;
    this.nodeIds = [machine.name];
    this.disk = new SimDisk(cluster, this);
  }

  get nodeId(): string {
    return this.nodeIds.at(-1) as string;
  }

  /** Whether its kernel responds to other hosts. */
  get isOnline(): boolean {
    return this.#outages["power loss"] + this.#outages.partition === 0;
  }

  get isSuspected(): boolean {
    const { now } = this.#cluster;
    return this.timing.stalledUntil > now || now - (this.#silentSince ?? now) > SUSPICION_MS;
  }

  spawn(): SimProcess {
    return new SimProcess(this.name, this.#cluster.time, this.timing, this.#cluster.random);
  }

  /** Outages may overlap. */
  suffer(outage: Outage, ms: number): void {
    const { time, now } = this.#cluster;
    if (outage !== "daemon restart") this.offlineUntil = Math.max(this.offlineUntil, now + ms);
    this.#outages[outage]++;
    this.reconcile();
    if (outage === "power loss") for (const container of this.machine.running) this.machine.exit(container, 255);
    time.after(ms, () => {
      this.#cluster.record(`${this.name}: the ${outage} is over`);
      this.#outages[outage]--;
      this.reconcile();
    });
  }

  /** `docker swarm leave` and `join` on a worker. It keeps its volumes and images, and becomes another node. */
  async rejoin(isAnnounced = false, meanwhile = () => {}): Promise<void> {
    const cluster = this.#cluster;
    const until = cluster.now + LEAVE_MS + JOIN_MS;
    for (const one of [this, cluster]) one.faultyUntil = Math.max(one.faultyUntil, until);
    void this.daemon?.agent.removeTasks();
    await sleep(cluster.time, LEAVE_MS);
    if (isAnnounced && this.isOnline) cluster.leader?.dispatcher.left(this.nodeId, `${this.address}:0`, true);
    this.suffer("daemon restart", JOIN_MS);
    for (const container of this.machine.containers.values()) this.machine.remove(container, false);
    meanwhile();
    this.taskDb = memoryTaskDb();
    this.nodeIds.push(`${this.name}-${this.nodeIds.length + 1}`);
    await cluster.admit(this);
  }

  reconcile(): void {
    if (this.#outages["daemon restart"] + this.#outages["power loss"] === 0) {
      this.daemon ??= new SimDaemon(this.#cluster, this);
    } else {
      this.daemon?.process.kill();
      this.daemon = undefined;
    }
    const responds = this.daemon !== undefined && this.isOnline;
    this.#silentSince = responds ? undefined : (this.#silentSince ?? this.#cluster.now);
    if (!responds && this.#cluster.leader?.host === this) this.#cluster.elect();
  }
}
