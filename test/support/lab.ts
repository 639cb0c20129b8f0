/** A private lab for one test file, independent of other labs on this machine. */
import assert from "node:assert/strict";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { provisionImages } from "../../src/lab/demo.ts";
import { docker, dockerOk } from "../../src/lab/docker.ts";
import { inside, TIMEOUT_SCALE } from "../../src/lab/host.ts";
import type { Collection } from "../../src/lab/image/library.ts";
import { down, hostOf, type Lab, up } from "../../src/lab/lab.ts";
import { type ProcessOutput, runCommand } from "../../src/lab/process.ts";
import { type HostSpec, labHostNames, labSpec } from "../../src/lab/spec.ts";
import { seed } from "./preloaded-data.ts";
import { eventually } from "./wait.ts";
import { flags } from "./flags.ts";
import "./programs.ts";

export class TestLab implements AsyncDisposable {
  readonly lab: Lab;

  constructor(lab: Lab) {
    this.lab = lab;
  }

  /** Brings up a fresh lab of that name; one left by an interrupted run is taken down first. */
  static async up(
    name: string,
    subnet: string,
    options: {
      hosts?: number;
      names?: readonly string[];
      dockerd?: readonly string[];
      images?: readonly Collection[];
      mirror?: string;
      /** Written to each engine's settings file. */
      settings?: object;
    } = {},
  ): Promise<TestLab> {
    await down(name);
    const { settings: given, images = ["basic"], ...wanted } = options;
    const { encryption } = flags.with;
    const settings = encryption && !options.dockerd ? { "swarm-default-encryption": encryption, ...given } : given;
    const { hosts } = labSpec({ name, subnet, hosts: options.names ?? labHostNames(options.hosts ?? 3, 1) });
    if (settings) {
      for (const { stateDir } of hosts) {
        mkdirSync(stateDir, { recursive: true, mode: 0o711 });
        writeFileSync(join(stateDir, "engine.json"), JSON.stringify(settings));
      }
    }
    seed(hosts, images, options.dockerd);
    const lab = await up({ ...wanted, name, subnet });
    for (const collection of images) await provisionImages(lab, collection);
    return new TestLab(lab);
  }

  host(name: string): HostSpec {
    return hostOf(this.lab, name).host;
  }

  /** Runs `docker …` on a host, and throws with the CLI's error output if it fails. */
  ok(host: string, ...args: string[]): Promise<string> {
    return dockerOk(this.host(host), args);
  }

  /** Runs `docker …` on a host and returns the result, even if it fails. */
  try(host: string, ...args: string[]): Promise<ProcessOutput> {
    return docker(this.host(host), args);
  }

  /** A command in the host's namespaces. */
  in(host: string, ...command: string[]): Promise<ProcessOutput> {
    return runCommand(inside(hostOf(this.lab, host).state, command));
  }

  /** The last warnings in each engine's log, for the message of an assertion. */
  warnings(): string[] {
    return this.lab.spec.hosts.flatMap(({ name, logFile }) =>
      (readFileSync(logFile, "utf8").match(/^.*\bwarn(ing)?\b.*$/gim) ?? [])
        .slice(-3)
        .map((line) => `${name}: ${line}`),
    );
  }

  /** Engines wait 20 s for a join, which an emulated machine exceeds. They then continue it in the background. */
  async joinSwarm(host: string, ...args: string[]): Promise<void> {
    await this.ok(host, "swarm", "join", ...args).catch(async (error) => {
      if (TIMEOUT_SCALE === 1 || !/will continue in the background/.test(error.message)) throw error;
      const state = () => this.ok(host, "info", "--format", "{{.Swarm.LocalNodeState}}");
      await eventually(`${host} has joined`, async () => (await state()) === "active");
    });
  }

  /** Forms a swarm of all hosts, with the first as its manager. */
  async swarm(): Promise<void> {
    const [manager, ...workers] = this.lab.spec.hosts;
    assert.ok(manager);
    await dockerOk(manager, ["swarm", "init", "--advertise-addr", manager.address]);
    if (this.lab.state.engines[manager.name] === "dockerd") await this.hasIngress(manager.name);
    const token = await dockerOk(manager, ["swarm", "join-token", "-q", "worker"]);
    for (const worker of workers) {
      await this.joinSwarm(
        worker.name,
        "--token",
        token,
        "--advertise-addr",
        worker.address,
        `${manager.address}:2377`,
      );
      if (this.lab.state.engines[worker.name] === "dockerd") await this.hasIngress(worker.name);
    }
    await eventually("all nodes are ready", async () => {
      const statuses = await dockerOk(manager, ["node", "ls", "--format", "{{.Status}}"]);
      return statuses.split("\n").filter((status) => status === "Ready").length > workers.length;
    });
  }

  /** Waits until the promoted hosts accept commands. */
  async promote(manager: string, ...hosts: string[]): Promise<void> {
    await this.ok(manager, "node", "promote", ...hosts);
    for (const host of hosts)
      await eventually(`${host} is a manager`, async () => (await this.try(host, "node", "ls")).code === 0);
  }

  /**
   * Waits for a host's ingress network. Docker's agent creates it before it processes further session messages, so an
   * earlier task fails for lack of a load balancer address, whichever engine manages the swarm.
   */
  async hasIngress(host: string): Promise<void> {
    await eventually(`${host} has its ingress network`, async () =>
      (await this.try(host, "network", "inspect", "ingress")).stdout.includes("ingress-sbox"),
    );
  }

  /** Waits until every host answers HTTP requests to a published port. Hosts learn of a task later than the CLI does. */
  async serves(port: number): Promise<void> {
    for (const { name, address } of this.lab.spec.hosts) {
      const responds = async () => (await this.in(name, "curl", "-sm5", `http://${address}:${port}/`)).code === 0;
      await eventually(`${name} serves port ${port}`, responds);
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await down(this.lab.spec.name);
  }
}

/**
 * Makes `service create` return sooner. The CLI waits until the tasks have run for the update monitor period, 5 s by
 * default. The caller must still wait for the tasks to propagate to other hosts.
 */
export const soonStable = ["--update-monitor", "100ms"] as const;
