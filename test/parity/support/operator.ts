/**
 * Runs one scenario on one swarm. Its commands and stack files can use `$STACK`, `$WEB`, `$DB` and `$JOB` (service
 * names), `$SHARED` (a directory that all nodes see), and the variables and functions in swarm.ts.
 */
import assert from "node:assert/strict";
import { globSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { ProcessOutput } from "../../../src/lab/process.ts";
import { eventually } from "../../support/wait.ts";
import type { Incident, ObservedTask } from "./observer.ts";
import { settled } from "./settled.ts";
import { hosts, type ScenarioSwarm } from "./swarm.ts";
import type { Expectation, Outcome } from "./verdict.ts";

export interface Scenario extends Expectation {
  readonly name: string;
  /** It changes nodes or registries, or depends on the nodes' load, so no other scenario may run beside it. */
  readonly alone?: boolean;
  /** Creates the starting point. Incidents count only after it has settled. */
  readonly given: (operator: Operator) => Promise<void>;
  readonly when: (operator: Operator) => Promise<void>;
}

/** A service of a stack file, with shorthands for the settings under `deploy`. The image defaults to `$APP:$TAG`. */
export interface StackService {
  readonly replicas?: number;
  readonly node?: string;
  readonly update?: object;
  readonly deploy?: object;
  readonly environment?: object;
  readonly [key: string]: unknown;
}

export class Operator {
  readonly swarm: ScenarioSwarm;
  readonly #stack: string;
  /** Docker rejects tasks on a subnet that a removed stack has just released, so each stack has its own. */
  readonly #subnet: string;
  readonly #dir: string;
  readonly #statuses: number[] = [];

  constructor(swarm: ScenarioSwarm, index: number) {
    this.swarm = swarm;
    this.#stack = `s${index}`;
    this.#subnet = `10.1.${index}.0/24`;
    this.#dir = join(swarm.scratch, this.#stack);
    mkdirSync(join(this.#dir, "shared"), { recursive: true });
  }

  /** Writes the stack file that the shell function `deploy` deploys, and runs `script`. */
  async stack(services: Record<string, StackService>, script = "deploy", topLevel: object = {}): Promise<void> {
    const expanded = Object.entries(services).map(
      ([name, { replicas, node, update, deploy, environment, ...rest }]) => [
        name,
        {
          image: "$APP:$TAG",
          environment: { SERVICE: "{{.Service.Name}}", TASK: "{{.Task.ID}}", ...environment },
          deploy: {
            replicas,
            placement: node && { constraints: [`node.hostname==${node}`] },
            update_config: { monitor: "1s", ...update },
            rollback_config: { monitor: "1s" },
            restart_policy: { delay: "500ms" },
            ...deploy,
          },
          ...rest,
        },
      ],
    );
    const networks = { default: { ipam: { config: [{ subnet: this.#subnet }] } } };
    const file = {
      version: "3.8",
      services: Object.fromEntries(expanded),
      networks,
      volumes: { data: {} },
      ...topLevel,
    };
    writeFileSync(join(this.#dir, "stack.yml"), JSON.stringify(file));
    await this.run(script);
  }

  #shell(script: string): Promise<ProcessOutput> {
    const STACK = this.#stack;
    const names = { STACK, WEB: `${STACK}_web`, DB: `${STACK}_db`, JOB: `${STACK}_job` };
    const deploy = 'deploy() { docker stack deploy -c stack.yml "$@" $STACK; }\n';
    return this.swarm.shell(this.#dir, deploy + script, { ...names, TAG: "v1", SHARED: join(this.#dir, "shared") });
  }

  /** Runs commands that must succeed, and does not wait for their effect. */
  async start(script: string): Promise<void> {
    const { code, stdout, stderr } = await this.#shell(script);
    assert.equal(code, 0, `on ${this.swarm.engine}: ${script}\n${stdout.slice(-500)}${stderr}`);
  }

  /** Runs scripts that must succeed, and lets the stack settle after each. */
  async run(...scripts: string[]): Promise<void> {
    for (const script of scripts) {
      await this.start(script);
      await this.settle();
    }
  }

  /** Runs a command that may fail, and records its exit status. */
  async try(script: string): Promise<void> {
    this.#statuses.push((await this.#shell(script)).code);
  }

  /** Repeats a command until it succeeds, as a deployment script's loop does. */
  async until(script: string): Promise<void> {
    await eventually(script, () => this.start(script).then(() => true));
  }

  async sees(version: string, state: ObservedTask["state"]): Promise<void> {
    await eventually(`a task of ${version} is ${state} on ${this.swarm.engine}`, () =>
      this.#own([...this.swarm.observer.tasks.values()]).some(
        (task) => task.version === version && task.state === state,
      ),
    );
  }

  async seesNoReadyTask(): Promise<void> {
    await eventually(`no task is ready on ${this.swarm.engine}`, () =>
      this.#own([...this.swarm.observer.tasks.values()]).every(({ state }) => state !== "ready"),
    );
  }

  settle(): Promise<void> {
    return settled(this.swarm, this.#stack);
  }

  async play({ given, when, alone }: Scenario): Promise<Outcome> {
    try {
      await given(this);
      const before = this.swarm.observer.incidents.length;
      await when(this);
      return this.#outcome(this.#own(this.swarm.observer.incidents.slice(before)));
    } catch (cause) {
      const { stdout } = await this.#shell(
        "docker stack ps --no-trunc --format '{{.Name}} {{.Node}} {{.DesiredState}}/{{.CurrentState}} {{.Error}}' $STACK",
      );
      throw new Error(`${cause}\n${stdout}`, { cause });
    } finally {
      await this.#shell("docker stack rm $STACK");
      if (alone)
        await this.run("for node in $(docker node ls -q); do docker node update --availability active $node; done");
    }
  }

  #own<T extends { service: string }>(all: readonly T[]): T[] {
    const prefix = `${this.#stack}_`;
    return all.flatMap((one) =>
      one.service.startsWith(prefix) ? { ...one, service: one.service.slice(prefix.length) } : [],
    );
  }

  #outcome(incidents: readonly Incident[]): Outcome {
    const byService = <T extends { service: string }, V>(all: T[], value: (group: T[]) => V) =>
      Object.fromEntries([...Map.groupBy(all, ({ service }) => service)].map(([name, group]) => [name, value(group)]));
    const counts = (wanted: Incident["kind"]) =>
      byService(
        incidents.filter(({ kind }) => kind === wanted),
        (group) => group.length,
      );
    const ready = this.#own([...this.swarm.observer.tasks.values()]).filter(({ state }) => state === "ready");
    return {
      running: byService(ready, (tasks) =>
        tasks
          .map(({ version }) => version)
          .sort()
          .join(" "),
      ),
      data: this.#data(),
      stopped: counts("stopped"),
      statuses: this.#statuses,
      outages: Object.keys(counts("outage")).sort(),
      overlaps: Object.keys(counts("overlap")).sort(),
      killed: Object.keys(counts("killed")).sort(),
    };
  }

  #data(): Outcome["data"] {
    const volumes = hosts.map(
      (host) => `${this.swarm.lab.host(host).stateDir}/{docker/,}volumes/${this.#stack}_*/_data/log`,
    );
    const data: Record<string, string[]> = {};
    for (const path of globSync([...volumes, join(this.#dir, "shared/log")])) {
      const name = /_([^_/]+)\/_data\/log$/.exec(path)?.[1] ?? "shared";
      data[name] = [...(data[name] ?? []), readFileSync(path, "utf8").trim().replaceAll("\n", " ")].sort();
    }
    return data;
  }
}
