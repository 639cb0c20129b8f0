/** A lab's swarm whose CPU time is measured. Tasks are counted in /proc, because listing them would cost the engines time. */
import { setTimeout as delay } from "node:timers/promises";
import { hostOf } from "../../src/lab/lab.ts";
import { TestLab } from "../../test/support/lab.ts";
import { eventually } from "../../test/support/wait.ts";
import { pidsOf } from "./process.ts";
import { childrenMs, hostMs } from "./usage.ts";

const TIMEOUT_MS = 20 * 60_000;
const POLL_MS = 100;
const QUIET_MS = 500;
/** A host that uses less than this share of a CPU has finished its work. */
const QUIET_SHARE = 0.06;

export type Engine = "skein" | "docker";

export class MeasuredSwarm implements AsyncDisposable {
  readonly lab: TestLab;
  #version = 0;

  private constructor(lab: TestLab) {
    this.lab = lab;
  }

  static async up(engine: Engine, hosts: number): Promise<MeasuredSwarm> {
    const names = Array.from({ length: hosts }, (_, n) => (n === 0 ? "manager" : `worker-${n}`));
    const lab = await TestLab.up("growth", "10.234.14.0/24", { names, dockerd: engine === "docker" ? names : [] });
    await lab.swarm();
    return new MeasuredSwarm(lab);
  }

  docker(...args: string[]): Promise<string> {
    return this.lab.ok("manager", ...args);
  }

  /** The command of the tasks, by which they are counted. `nextVersion` changes it. */
  get command(): string[] {
    return ["sleep", `${process.pid}.${this.#version}d`];
  }

  nextVersion(step = 1): void {
    this.#version += step;
  }

  async untilRunning(tasks: number): Promise<void> {
    const hasThem = async () => {
      await delay(POLL_MS);
      const all = pidsOf(`sleep\0${process.pid}.`).length;
      return all === tasks && pidsOf(this.command.join("\0")).length === tasks;
    };
    await eventually(`${tasks} tasks run`, hasThem, TIMEOUT_MS);
  }

  #usedMs(): number {
    const { lab } = this.lab;
    return lab.spec.hosts.reduce((sum, { name }) => sum + hostMs(hostOf(lab, name).state.init.pid), childrenMs());
  }

  /** The CPU time of the hosts and the clients during a job. */
  async cpuMs(job: () => Promise<unknown>): Promise<number> {
    const before = this.#usedMs();
    await job();
    return this.#usedMs() - before;
  }

  /** Like `cpuMs`, with the work that follows the job. */
  settledCpuMs(job: () => Promise<unknown>): Promise<number> {
    const quietMs = QUIET_MS * QUIET_SHARE * this.lab.lab.spec.hosts.length;
    const isQuiet = async () => (await this.cpuMs(() => delay(QUIET_MS))) < quietMs;
    return this.cpuMs(async () => {
      await job();
      await eventually("the hosts are idle", isQuiet, TIMEOUT_MS);
    });
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.lab[Symbol.asyncDispose]();
  }
}
