/** A swarm of three nodes, and services with volumes. */
import assert from "node:assert/strict";
import type { TestContext } from "node:test";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import {
  Mount_Type,
  type MountSchema,
  NodeStatus_State,
  PlacementSchema,
  PortConfig_PublishMode,
  type RestartPolicySchema,
  UpdateConfig_UpdateOrder,
} from "#proto/docker/swarmkit/types_pb.js";
import type { FetchImage } from "../../../../src/swarm/manager/deciding/orchestrator/image-fetches.ts";
import { versionOf } from "../../../../src/swarm/store/objects.ts";
import { RUNS_SERVER } from "../../../sim/fakes/databases.ts";
import { createWorld, service } from "./world.ts";

export const STAY = { "skein.placement.stay": "true" };
export const UNPINNED = { "skein.placement.stay": "false" };
export const MULTIPLE = { "skein.placement.writers": "multiple" };
export const SEPARATE = { "skein.replica.volumes": "separate" };
type MountInit = MessageInitShape<typeof MountSchema>;
export const volume = (source = "data", readonly = false) => ({
  type: Mount_Type.VOLUME,
  source,
  target: `/${source}`,
  readonly,
});
export const bind = { type: Mount_Type.BIND, source: "/srv/db", target: "/db" };
export const nfs = { ...volume(), volumeOptions: { driverConfig: { name: "local", options: { type: "nfs" } } } };

export interface Options {
  name?: string;
  image?: string;
  env?: string[];
  maxReplicas?: bigint;
  replicas?: number;
  mode?: "global" | "replicatedJob";
  mounts?: MountInit[];
  labels?: Record<string, string>;
  restart?: MessageInitShape<typeof RestartPolicySchema>;
  constraints?: string[];
  memoryBytes?: bigint;
  hostPort?: number;
  startFirst?: boolean;
}

export async function swarm(
  t: TestContext,
  { fetchImage, image = "db" }: { fetchImage?: FetchImage; image?: string } = {},
) {
  const world = await createWorld(undefined, fetchImage);
  t.after(() => world.close());
  for (const id of ["n1", "n2", "n3"]) await world.addNode(id);
  await world.run(100);
  const bySlot = (one: Service) => world.wanted(one.id).sort((a, b) => Number(a.slot - b.slot));
  return Object.assign(world, {
    async deploy({ name = "db", replicas = 1, mode, mounts = [volume()], labels = {}, ...task }: Options = {}) {
      const created = await world.control.createService(
        service(replicas, {
          annotations: { name, labels },
          task: {
            runtime: {
              case: "container",
              value: {
                image: task.image ?? image,
                env: [...(task.env ?? []), ...((task.image ?? image) === "postgres" ? [RUNS_SERVER] : [])],
                mounts,
              },
            },
            placement: { constraints: task.constraints ?? [], maxReplicas: task.maxReplicas ?? 0n },
            ...(task.restart && { restart: task.restart }),
            ...(task.memoryBytes && { resources: { reservations: { memoryBytes: task.memoryBytes } } }),
          },
          ...(task.hostPort && {
            endpoint: {
              ports: [{ targetPort: 80, publishedPort: task.hostPort, publishMode: PortConfig_PublishMode.HOST }],
            },
          }),
          ...(task.startFirst && { update: { order: UpdateConfig_UpdateOrder.START_FIRST } }),
          ...(mode === "global" && { mode: { case: mode, value: {} } }),
          ...(mode === "replicatedJob" && { mode: { case: mode, value: { maxConcurrent: 1n, totalCompletions: 1n } } }),
        }),
      );
      await world.run(1_000);
      return created;
    },
    async update({ id }: Service, change: (spec: ServiceSpec) => void) {
      const current = world.control.service(id);
      assert.ok(current?.spec);
      const spec = structuredClone(current.spec);
      change(spec);
      await world.control.updateService(id, versionOf(current), spec, false);
      await world.run(1_000);
    },
    task(one: Service) {
      const [task] = bySlot(one);
      assert.ok(task);
      return task;
    },
    nodesOf: (one: Service) => bySlot(one).map(({ nodeId }) => nodeId),
    async lose(id: string, ms: number) {
      world.frozen.add(id);
      await world.setNode(id, { state: NodeStatus_State.DOWN });
      await world.run(ms);
    },
    /** The node is back and reports on its tasks after `stopMs`. */
    async regain(id: string, ms = 1_000) {
      world.frozen.delete(id);
      await world.setNode(id, { state: NodeStatus_State.READY });
      await world.store.batch(world.store.view.tasksOfNode(id), (tx, task) => void tx.update("task", task));
      await world.run(ms);
    },
  });
}

/** Its services have a database's image, unless they name another. */
export const databaseSwarm: typeof swarm = (t, options) => swarm(t, { image: "postgres", ...options });

export const force = ({ task }: ServiceSpec) => {
  if (task) task.forceUpdate++;
};
export const constrain = (expression: string) => (spec: ServiceSpec) => {
  if (spec.task) spec.task.placement = create(PlacementSchema, { constraints: [expression] });
};
export const scale = (replicas: bigint) => (spec: ServiceSpec) => {
  if (spec.mode.case === "replicated") spec.mode.value.replicas = replicas;
};
