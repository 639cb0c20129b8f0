/** Plays a test's steps in the simulated world, under all invariants, and shows what a user would see. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";
import { taskError } from "../../../src/swarm/status/service-status.ts";
import { isLive, isUp } from "../invariants/observer.ts";
import type { Scenario, Step } from "../scenario/types.ts";
import { fullName, type ServiceName } from "../scenario/workload.ts";
import { settle, take } from "../simulate.ts";
import { SimWorld } from "../world.ts";

export class ScriptedWorld extends SimWorld {
  async play(...steps: Step[]): Promise<void> {
    for (const step of steps) await take(this, step);
    assert.deepEqual([...this.violations, ...this.cluster.errors], []);
  }

  tasksOf(name: ServiceName) {
    const { view } = this.cluster;
    return view.tasksOfService(view.byName("service", fullName(name))?.id ?? "");
  }

  /** The nodes of the running tasks. */
  nodesOf(...names: ServiceName[]): string[] {
    return names.flatMap((name) =>
      this.tasksOf(name)
        .flatMap((task) => (isUp(task) ? task.nodeId : []))
        .sort(),
    );
  }

  homeOf(name: ServiceName): string {
    return this.nodesOf(name)[0] ?? assert.fail(`service ${name} does not run`);
  }

  /** The error column of `docker service ps`. */
  shown(name: ServiceName): string {
    return this.tasksOf(name).filter(isLive).map(taskError).filter(Boolean).join("\n");
  }

  get warnings(): string {
    return [...this.operator.warnings].join("\n");
  }

  get containerIds(): string[] {
    return this.swarm.running.map(({ id }) => id).sort();
  }
}

interface ScriptOptions {
  /** Runs before the swarm starts. */
  readonly prepare?: (world: ScriptedWorld) => void;
  readonly seed?: number;
}

/** Deploys the stack and runs `play`. Then the swarm must converge. */
export async function runScript(
  stack: Scenario["stack"],
  play: (world: ScriptedWorld) => Promise<void>,
  { prepare, seed = 1 }: ScriptOptions = {},
): Promise<void> {
  using world = new ScriptedWorld({ seed, stack, secondWorker: true });
  try {
    prepare?.(world);
    await world.start();
    await world.play({ do: "deploy" });
    await play(world);
    const { cluster, swarm, violations } = world;
    await cluster.time.advanceAsync(Math.max(0, cluster.faultyUntil - cluster.now));
    assert.equal(await settle(swarm, () => violations.length > 0), undefined);
    await world.play();
  } catch (error) {
    throw new Error(`${inspect(error, { depth: 0 })}\n${world.cluster.log.slice(-70).join("\n")}`);
  }
}

export const script = (name: string, ...given: Parameters<typeof runScript>) => test(name, () => runScript(...given));
