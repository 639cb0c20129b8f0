/** Counts the writes that slot records add. The long form has 30,000 tasks. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { ClusterSchema, NodeSchema, ServiceSchema, type Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State, TaskState, UpdateConfig_UpdateOrder } from "#proto/docker/swarmkit/types_pb.js";
import { planService } from "../../../../../../src/swarm/manager/deciding/plan/service.ts";
import { rolloutAfterDeploy } from "../../../../../../src/swarm/manager/deciding/records/rollout.ts";
import { storedInputs } from "../../../../../../src/swarm/manager/deciding/volumes/slot-volumes.ts";
import { SCHEMA_VERSION } from "../../../../../../src/swarm/specs/schema-version.ts";
import { ObjectTables } from "../../../../../../src/swarm/store/memory.ts";
import { Overlay, type Transaction } from "../../../../../../src/swarm/store/transaction.ts";
import { isLong } from "../../../../../support/long-form.ts";
import { service } from "../../../support/world.ts";

const { RUNNING, FAILED, SHUTDOWN } = TaskState;
const { STOP_FIRST, START_FIRST } = UpdateConfig_UpdateOrder;
const [SERVICES, REPLICAS] = isLong ? [300, 100] : [2, 10];
const TASKS = SERVICES * REPLICAS;

/** The planner alone, with nodes that do at once what a task's desired state says. */
class PlannedSwarm {
  readonly view = new ObjectTables();
  #now = 1_700_000_000_000;
  #version = 0n;
  #slotWrites = 0;

  commit<T>(work: (tx: Transaction) => T): T {
    const tx = new Overlay(this.view, this.#now, ++this.#version);
    const result = work(tx);
    for (const { kind, id, object } of tx.writes()) {
      if (kind === "slot") this.#slotWrites++;
      if (object) this.view.put(kind, object as never);
      else this.view.remove(kind, id);
    }
    return result;
  }

  report(tasks: readonly Task[], stateOf: (task: Task) => TaskState): void {
    const appliedAt = timestampFromMs(this.#now);
    this.commit((tx) => {
      for (const task of tasks) {
        const status = task.status && { ...task.status, state: stateOf(task), appliedAt };
        tx.update("task", { ...task, nodeId: "n1", status });
      }
    });
  }

  /** Plans for 24 s. Returns the writes of slot records, and the tasks that were created and now run. */
  settle(): [slotWrites: number, replaced: number] {
    const before = new Set(this.view.all("task").map(({ id }) => id));
    this.#slotWrites = 0;
    for (let round = 0; round < 12; round++, this.#now += 2_000) {
      for (const planned of this.view.all("service")) {
        let { actions } = planService(storedInputs(planned, this.view, this.#now));
        while (!actions.isEmpty)
          actions = this.commit((tx) => actions.apply(tx, (_tx, _before, after) => tx.update("service", after)));
      }
      const behind = this.view
        .all("task")
        .filter(({ status, desiredState }) => (status?.state ?? 0) < Math.min(desiredState, RUNNING + 1));
      this.report(behind, ({ desiredState }) => Math.min(desiredState, SHUTDOWN));
    }
    return [this.#slotWrites, this.running.filter(({ id }) => !before.has(id)).length];
  }

  get running(): Task[] {
    return this.view.all("task").filter(({ status }) => status?.state === RUNNING);
  }

  deploy(image: string, order: UpdateConfig_UpdateOrder): void {
    this.commit((tx) => {
      for (let at = 0; at < SERVICES; at++) {
        const id = `s${at}`;
        const task = { runtime: { case: "container", value: { image } } } as const;
        const spec = service(REPLICAS, {
          annotations: { name: id },
          task,
          update: { order, parallelism: BigInt(REPLICAS / 2) },
        });
        const next = create(ServiceSchema, { id, spec, specVersion: { index: this.#version } });
        const old = tx.get("service", id);
        if (!old) tx.create("service", next);
        else tx.update("service", { ...next, meta: old.meta, ...rolloutAfterDeploy(old, spec, this.#version, tx) });
      }
    });
  }
}

test(`slot records add a fixed number of writes for each of ${TASKS} tasks`, () => {
  const swarm = new PlannedSwarm();
  swarm.commit((tx) => {
    tx.create("cluster", create(ClusterSchema, { id: "cluster", schemaVersion: SCHEMA_VERSION }));
    tx.create("node", create(NodeSchema, { id: "n1", status: { state: NodeStatus_State.READY } }));
  });
  const after = (change: () => void) => {
    change();
    return swarm.settle();
  };
  assert.deepEqual(
    {
      deploy: after(() => swarm.deploy("v1", STOP_FIRST)),
      restart: after(() => swarm.report(swarm.running, () => FAILED)),
      stopFirst: after(() => swarm.deploy("v2", STOP_FIRST)),
      startFirst: after(() => swarm.deploy("v3", START_FIRST)),
      idle: swarm.settle(),
    },
    {
      deploy: [0, TASKS],
      restart: [TASKS, TASKS],
      // A turn begins, is monitored and ends. Those of the second half end with the update, which needs no write.
      stopFirst: [2.5 * TASKS, TASKS],
      // During the trial, which is the first half, the handover is a write of its own.
      startFirst: [3 * TASKS, TASKS],
      idle: [0, 0],
    },
  );
});
