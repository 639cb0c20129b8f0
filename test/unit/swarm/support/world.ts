/** A manager's loops on an in-memory store, with virtual time and real workers (`world-node.ts`). */
import assert from "node:assert/strict";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { ClusterSchema, NetworkSchema, NodeSchema, type Task } from "#proto/docker/swarmkit/objects_pb.js";
import {
  ClusterSpecSchema,
  type NodeSpec_Availability,
  NodeSpec_Membership,
  type ServiceSpec,
  ServiceSpecSchema,
} from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State, NodeStatusSchema, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { sleep } from "../../../../src/base/time/clock.ts";
import { swarmId } from "../../../../src/base/id.ts";
import { nullLogger } from "../../../../src/base/log.ts";
import type { Allocator } from "../../../../src/swarm/manager/deciding/allocator/allocator.ts";
import { withClusterDefaults } from "../../../../src/swarm/manager/membership/bootstrap.ts";
import { createControl } from "../../../../src/swarm/manager/serving/control/control.ts";
import { LogBroker } from "../../../../src/swarm/manager/serving/logs/log-broker.ts";
import { startControlLoops } from "../../../../src/swarm/manager/host/control-loops.ts";
import { migrateBeforeTerm } from "../../../../src/swarm/manager/deciding/migrations/migrator.ts";
import { StatusWriter } from "../../../../src/swarm/manager/serving/dispatcher/status.ts";
import type { CheckStart, FetchImage } from "../../../../src/swarm/manager/deciding/orchestrator/image-fetches.ts";
import { isDesiredRunning, stateOf } from "../../../../src/swarm/manager/common/tasks.ts";
import { ObjectStore } from "../../../../src/swarm/store/store.ts";
import type { Transaction } from "../../../../src/swarm/store/transaction.ts";
import type { ControlApi } from "../../../../src/swarm/types.ts";
import { MemoryBackend } from "../../../../src/swarm/store/memory-backend.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";
import { withoutTimeSlices } from "../../../sim/fakes/ambient.ts";
import { WorldNode } from "./world-node.ts";

/** What a simulated host does with a task: the state it ends in after starting, or keeps running. */
export type Fate = "run" | "fail" | "reject" | "complete";

export interface World {
  readonly clock: VirtualClock;
  readonly store: ObjectStore;
  readonly control: ControlApi;
  readonly allocator: Allocator;
  /** What becomes of a task that is to run; may be changed. */
  fate: (task: Task) => Fate;
  /** Milliseconds from assignment to running, and from shutdown to stopped. */
  startMs: number;
  stopMs: number;
  /** Nodes that neither get assignments nor report. */
  readonly frozen: Set<string>;
  addNode(id: string, options?: { labels?: Record<string, string>; memory?: bigint }): Promise<void>;
  setNode(
    id: string,
    change: { state?: NodeStatus_State; availability?: NodeSpec_Availability; labels?: Record<string, string> },
  ): Promise<void>;
  run(ms: number): Promise<void>;
  /** Tasks of a service that are to run. */
  wanted(serviceId: string): Task[];
  running(serviceId: string): Task[];
  /** Makes a running task's container exit. */
  exit(taskId: string, code: number): void;
  /** Another leader takes over, which knows the store only. */
  elect(): void;
  /** Another leader takes over a store of schema version 0, after `change` has given it an older leader's records. */
  upgradeFrom(change: (tx: Transaction) => void): Promise<void>;
  close(): void;
}

export const CLUSTER = "cluster";

/** `commitMs` returns the latency of each write to the store. */
export async function createWorld(
  commitMs: () => number = () => 0,
  fetchImage?: FetchImage,
  checkStart?: CheckStart,
): Promise<World> {
  const clock = new VirtualClock(1_700_000_000_000);
  const delay = () => (commitMs() > 0 ? sleep(clock, commitMs()) : Promise.resolve());
  const store = await ObjectStore.open(new MemoryBackend(delay), clock, nullLogger);
  await store.update((tx) => {
    tx.create("cluster", create(ClusterSchema, { id: CLUSTER, spec: withClusterDefaults(create(ClusterSpecSchema)) }));
    tx.create(
      "network",
      create(NetworkSchema, { id: "ingress", spec: { annotations: { name: "ingress" }, ingress: true } }),
    );
  });
  await migrateBeforeTerm(store, clock.now());
  let loops = startControlLoops(store, CLUSTER, clock, nullLogger, fetchImage, checkStart);
  const statuses = new StatusWriter(store, "manager", clock, nullLogger);
  const logs = new LogBroker(
    store,
    {
      caller: () => undefined,
      require: () => ({ cn: "", ou: "", o: "" }),
      isDemoted: () => false,
    },
    clock,
  );
  const control = createControl({
    store,
    clusterId: CLUSTER,
    clock,
    allocated: () => loops.allocator.state,
    connect: () => Promise.reject(new Error("no node is reachable")),
    logs,
    authorities: { reachable: async () => false, crossSign: () => Promise.reject(new Error("there is none")) },
    underFreshKey: (work) => work(),
  });
  const nodes = new Map<string, WorldNode>();
  const world: World = {
    clock,
    store,
    control,
    get allocator() {
      return loops.allocator;
    },
    fate: () => "run",
    startMs: 100,
    stopMs: 100,
    frozen: new Set(),
    addNode: (id, options = {}) =>
      store
        .update((tx) =>
          tx.create(
            "node",
            create(NodeSchema, {
              id,
              spec: { annotations: { labels: options.labels ?? {} }, membership: NodeSpec_Membership.ACCEPTED },
              status: { state: NodeStatus_State.READY, addr: "172.31.0.1" },
              description: {
                hostname: id,
                platform: { os: "linux", architecture: "x86_64" },
                resources: { nanoCpus: 4_000_000_000n, memoryBytes: options.memory ?? 8n << 30n },
              },
            }),
          ),
        )
        .then(() => {}),
    setNode: (id, { state, availability, labels }) =>
      store.update((tx) => {
        const node = tx.get("node", id);
        if (!node?.spec || !node.status) return;
        tx.update("node", {
          ...node,
          spec: {
            ...node.spec,
            availability: availability ?? node.spec.availability,
            annotations: node.spec.annotations && {
              ...node.spec.annotations,
              labels: labels ?? node.spec.annotations.labels,
            },
          },
          status: create(NodeStatusSchema, { state: state ?? node.status.state, addr: node.status.addr }),
        });
      }),
    run: async (ms) => {
      using _ = withoutTimeSlices();
      for (const node of nodes.values()) node.sync();
      await clock.advanceAsync(ms);
    },
    wanted: (serviceId) => store.view.tasksOfService(serviceId).filter(isDesiredRunning),
    running: (serviceId) =>
      store.view
        .tasksOfService(serviceId)
        .filter((task) => isDesiredRunning(task) && stateOf(task) === TaskState.RUNNING),
    exit: (taskId, code) => {
      const machine = nodes.get(store.view.get("task", taskId)?.nodeId ?? "")?.machine;
      const container = machine?.running.find((one) => one.taskId === taskId);
      assert.ok(machine && container, `task ${taskId} is not running`);
      machine.exit(container, code);
    },
    elect: () => {
      loops.close();
      loops = startControlLoops(store, CLUSTER, clock, nullLogger, fetchImage, checkStart);
    },
    async upgradeFrom(change) {
      loops.close();
      await store.update((tx) => {
        change(tx);
        for (const cluster of tx.all("cluster")) tx.update("cluster", { ...cluster, schemaVersion: 0 });
      });
      await migrateBeforeTerm(store, clock.now());
      world.elect();
    },
    close: () => {
      loops.close();
      statuses.close();
      store.close();
    },
  };
  store.onCommit((changes) => {
    for (const { kind, action, object } of changes) {
      if (kind === "node" && action === "create") nodes.set(object.id, new WorldNode(world, object.id, statuses));
      if (kind === "task") nodes.get(object.nodeId)?.changed(object);
    }
    for (const node of nodes.values()) node.sync();
  });
  return world;
}

/** A service of containers; `change` overrides parts of the spec. */
export function service(
  replicas: number,
  change: Partial<MessageInitShape<typeof ServiceSpecSchema>> = {},
): ServiceSpec {
  const spec = create(ServiceSpecSchema, {
    annotations: { name: `s${swarmId().slice(0, 6)}` },
    mode: { case: "replicated", value: { replicas: BigInt(replicas) } },
    task: { runtime: { case: "container", value: { image: "busybox" } } },
  });
  const { $typeName: _type, ...fields } = spec;
  const { $typeName: _other, ...changed } = change as MessageInitShape<typeof ServiceSpecSchema>;
  return create(ServiceSpecSchema, { ...fields, ...changed });
}
