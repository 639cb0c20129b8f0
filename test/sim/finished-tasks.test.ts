/** Deleting every finished task changes no decision: after each commit, every service is planned with and without them. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { storeWithPins } from "../../src/swarm/manager/deciding/volumes/pins/in-place.ts";
import { storedInputs } from "../../src/swarm/manager/deciding/volumes/slot-volumes.ts";
import { planService } from "../../src/swarm/manager/deciding/plan/service.ts";
import { Prerequisites } from "../../src/swarm/manager/deciding/plan/updates/prerequisites.ts";
import { ObjectTables } from "../../src/swarm/store/memory.ts";
import { Overlay } from "../../src/swarm/store/transaction.ts";
import { seedRange } from "../support/long-form.ts";
import { scenarioOf } from "./explore.ts";
import { isPlaced, isWanted, type Observer } from "./invariants/observer.ts";
import { simulate } from "./simulate.ts";

/** The leader reads the report that finishes a task once. A client's series of requests delays that by up to 5 s. */
const READ_MS = 6_000;

/** Each plan draws other IDs for its tasks. */
const decisionAbout = ({ id: _id, meta: _meta, ...task }: Task) => task;

/** What a plan of the service would write, if these tasks were deleted first. */
function decisions({ view, now }: Observer, service: Service, deleted: readonly Task[]) {
  assert.ok(view instanceof ObjectTables);
  const tx = new Overlay(view, now, 0n);
  for (const { id } of deleted) tx.remove("task", id);
  const inputs = storedInputs(service, tx, now);
  const waitingFor = () => new Prerequisites(-Infinity).waitingFor(inputs)?.split(",")[0];
  planService({ ...inputs, waitingFor }).actions.apply(tx, storeWithPins);
  const { rollout, updateStatus, startHold, jobRuns, specVersion } = tx.get("service", service.id) ?? service;
  const created = tx.tasksOfService(service.id).filter(({ id }) => !view.get("task", id));
  const stored = view.tasksOfService(service.id).filter((task) => isWanted(task) || isPlaced(task));
  return {
    service: { rollout, updateStatus, startHold, jobRuns, specVersion },
    created: created.map(decisionAbout).sort((a, b) => `${a.slot} ${a.nodeId}`.localeCompare(`${b.slot} ${b.nodeId}`)),
    stored: stored.map(({ id }) => tx.get("task", id)),
  };
}

test("deleting every finished task changes no decision", async () => {
  let comparisons = 0;
  for (const seed of seedRange(12, 300)) {
    const differences: unknown[] = [];
    const compare = (swarm: Observer) => {
      const isFinished = (task: Task) => {
        const { ended, givenUp } = swarm.timesOf(task);
        const at = task.status?.state === TaskState.PENDING ? givenUp : Math.max(ended, givenUp);
        return at < swarm.decidedSince - READ_MS;
      };
      const finished = swarm.view.all("task").filter(isFinished);
      for (const service of finished.length > 0 && differences.length === 0 ? swarm.view.all("service") : []) {
        const usual = decisions(swarm, service, []);
        if (usual.created.length > 0) comparisons++;
        try {
          assert.deepEqual(decisions(swarm, service, finished), usual);
        } catch (error) {
          differences.push(error);
        }
      }
    };
    await simulate(await scenarioOf(seed), { afterStart: (swarm) => swarm.cluster.commits.on(() => compare(swarm)) });
    if (differences.length > 0) assert.fail(`seed ${seed}: ${differences[0]}`);
  }
  assert.ok(comparisons > 0, "no plan has created a task beside finished ones");
});
