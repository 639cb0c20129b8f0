/** Waits until a stack has reached the state in which its engine will leave it, whether or not that is a good one. */
import assert from "node:assert/strict";
import { isDeepStrictEqual } from "node:util";
import Docker from "dockerode";
import { z } from "zod";
import { consistently, eventually } from "../../support/wait.ts";
import type { ScenarioSwarm } from "./swarm.ts";

/** Longer than the orchestrators' batching and the scenarios' restart delay. */
const QUIET_MS = 1_500;

const template = z.object({
  ContainerSpec: z.object({ Image: z.string(), Env: z.array(z.string()).transform((env) => env.toSorted()) }),
  ForceUpdate: z.number().default(0),
});
const service = z.object({
  ID: z.string(),
  Spec: z.object({
    Name: z.string(),
    TaskTemplate: template,
    Mode: z.object({ Replicated: z.object({ Replicas: z.number() }).optional() }),
  }),
  UpdateStatus: z.object({ State: z.string().optional() }).optional(),
});
const task = z.object({
  ID: z.string(),
  ServiceID: z.string(),
  NodeID: z.string().optional(),
  DesiredState: z.string(),
  Spec: template,
  Status: z.object({ State: z.string(), Err: z.string().optional() }),
});
const ended = ["complete", "shutdown", "failed", "rejected", "orphaned"];

/** Asserts that nothing is in progress, and returns the IDs of the running tasks. */
async function assertIdle(swarm: ScenarioSwarm, stack: string): Promise<string[]> {
  const api = new Docker({ socketPath: swarm.lab.host("manager").socket });
  const services = z
    .array(service)
    .parse(await api.listServices())
    .filter(({ Spec }) => Spec.Name.startsWith(`${stack}_`));
  const tasks = z.array(task).parse(await api.listTasks({}));
  const nodes = await api.listNodes();
  const running: string[] = [];
  for (const { ID, Spec, UpdateStatus } of services) {
    const own = tasks.filter(({ ServiceID }) => ServiceID === ID);
    const update = UpdateStatus?.State ?? "";
    const active = own.filter(({ Status }) => !ended.includes(Status.State));
    const unplaced = active.filter(({ Status }) => Status.State === "pending" && Status.Err);
    // An update replaces a waiting task of an earlier spec, though Skein first fetches and checks the new one.
    const waiting = unplaced.filter((candidate) => isDeepStrictEqual(candidate.Spec, Spec.TaskTemplate));
    const isStuck = update.endsWith("paused") || waiting.some(({ DesiredState }) => DesiredState === "running");
    assert.ok(isStuck || !["updating", "rollback_started"].includes(update), `${Spec.Name} is ${update}`);
    assert.ok(own.length >= (Spec.Mode.Replicated?.Replicas ?? 0), `${Spec.Name} lacks tasks`);
    const desired = active.filter(({ DesiredState }) => DesiredState === "running");
    const replicas = Spec.Mode.Replicated?.Replicas ?? Infinity;
    assert.ok(isStuck || desired.length <= replicas, `${Spec.Name} is yet to be scaled down`);
    for (const one of active.filter((candidate) => !unplaced.includes(candidate))) {
      const node = nodes.find((candidate) => candidate.ID === one.NodeID);
      // A node that is gone never reports the end of its tasks.
      if (node?.Status.State !== "ready" && ["shutdown", "remove"].includes(one.DesiredState)) continue;
      assert.equal(
        `${one.DesiredState}/${one.Status.State}`,
        "running/running",
        `${Spec.Name}: ${JSON.stringify(one.Status)}`,
      );
      assert.notEqual(node?.Spec.Availability, "drain", `${Spec.Name} runs on a drained node`);
      if (!isStuck) assert.deepEqual(one.Spec, Spec.TaskTemplate);
      running.push(one.ID);
    }
  }
  const observed = [...swarm.observer.tasks.values()].filter(({ service }) => service.startsWith(`${stack}_`));
  assert.deepEqual(
    observed.filter(({ state }) => state !== "ready"),
    [],
  );
  // A container that outlives its task is an outcome, but one of a removed service or task is yet to be stopped.
  const listed = tasks.filter(({ ServiceID }) => services.some(({ ID }) => ID === ServiceID));
  assert.deepEqual(
    observed.filter(({ id }) => !listed.some(({ ID }) => ID === id)),
    [],
  );
  for (const id of running)
    assert.ok(
      observed.some((one) => one.id === id),
      `task ${id} has no process`,
    );
  return running.sort();
}

export async function settled(swarm: ScenarioSwarm, stack: string): Promise<void> {
  await eventually(`${stack} settles on ${swarm.engine}`, async () => {
    const running = await assertIdle(swarm, stack);
    await consistently(
      "the tasks stay",
      async () => assert.deepEqual(await assertIdle(swarm, stack), running),
      QUIET_MS,
    );
    return true;
  });
}
