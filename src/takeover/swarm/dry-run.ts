/** Runs Skein's control loops on an imported store in memory, and reports what they do to tasks and addresses. */
import { clone, create } from "@bufbuild/protobuf";
import { NodeSchema, type Service, type Task } from "#proto/docker/swarmkit/objects_pb.js";
import { PluginDescriptionSchema, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { createLogger } from "../../base/log.ts";
import { VirtualClock } from "../../base/time/virtual-clock.ts";
import { startControlLoops } from "../../swarm/manager/host/control-loops.ts";
import { migrateBeforeTerm } from "../../swarm/manager/deciding/migrations/migrator.ts";
import { isDirty } from "../../swarm/manager/deciding/plan/tasks/task.ts";
import { isOnNode } from "../../swarm/manager/common/tasks.ts";
import type { Reader } from "../../swarm/store/memory.ts";
import { MemoryBackend } from "../../swarm/store/memory-backend.ts";
import { ObjectStore } from "../../swarm/store/store.ts";
import type { Transaction } from "../../swarm/store/transaction.ts";
import { type ImportedObjects, isLiveTask, isUpdating, taskName } from "./convert.ts";
import { confirm, hostnameOf, nameIn, warn } from "./findings.ts";
import { fillStore } from "./skein-store.ts";
import type { TakeoverFinding } from "./types.ts";
import { managersBelowSchema, schemaPlugin } from "../../swarm/specs/schema-version.ts";

/** Longer than the usual restart delays. */
const SIMULATED_MS = 60_000;

const effects = {
  stop: {
    make: confirm,
    remedy: "wait until `docker service ps` shows no change in progress and check again, or accept that they stop",
  },
  create: { make: warn, remedy: "none is needed if the service lacks replicas now" },
  start: { make: warn, remedy: "none is needed: they are waiting to start now" },
  "delete the records of": { make: warn, remedy: "none is needed: they do not run" },
} as const;

function effectOn(before: Task | undefined, after: Task | undefined): keyof typeof effects | undefined {
  if (!before) return "create";
  if (isLiveTask(before) && isOnNode(before) && !isLiveTask(after)) return "stop";
  if (!after || (isLiveTask(before) && !isLiveTask(after))) return "delete the records of";
  const advances = after.desiredState !== before.desiredState || after.nodeId !== before.nodeId;
  return isLiveTask(after) && advances ? "start" : undefined;
}

const addressesOf = (service: Service | undefined): string[] => [
  ...(service?.endpoint?.virtualIps ?? []).flatMap(({ addr }) => (addr ? `virtual IP ${addr}` : [])),
  ...(service?.endpoint?.ports ?? []).map(({ publishedPort }) => `port ${publishedPort}`),
];

/** No node connects in a dry run, and the migrations would wait for the manager's own announcement. */
function announceSchema(tx: Transaction): void {
  for (const stored of managersBelowSchema(tx.all("node"))) {
    const node = clone(NodeSchema, stored);
    node.description?.engine?.plugins.push(create(PluginDescriptionSchema, schemaPlugin));
    tx.update("node", node);
  }
}

export async function dryRun(imported: ImportedObjects, clusterId: string, now: number): Promise<TakeoverFinding[]> {
  const clock = new VirtualClock(now);
  const complaints = new Set<string>();
  const log = createLogger((line) => complaints.add(line.replace(/^.*? msg=/, "")), "warn");
  const backend = new MemoryBackend();
  await fillStore(backend, imported);
  const store = await ObjectStore.open(backend, clock, log);
  await migrateBeforeTerm(store, now);
  await store.update(announceSchema);
  const loops = startControlLoops(store, clusterId, clock, log);
  await clock.advanceAsync(SIMULATED_MS);
  loops.close();
  store.close();
  return [
    ...touchedTasks(imported.objects, store.view),
    ...lostAddresses(imported.objects, store.view),
    ...[...complaints].map((line) =>
      warn("swarm", `Skein's managers would log ${line}`, "correct the object that it names"),
    ),
  ];
}

/**
 * Whether a rolling update would replace this task later. No node reports status in a dry run, so an update stalls at
 * its first task and never reaches the others.
 */
function awaitsUpdate(task: Task | undefined, view: Reader): boolean {
  const service = task && view.get("service", task.serviceId);
  if (!service || task.desiredState !== TaskState.RUNNING || !isOnNode(task)) return false;
  return isUpdating(service) && isDirty(service, task, view.get("node", task.nodeId));
}

function touchedTasks(before: Reader, after: Reader): TakeoverFinding[] {
  const tasks = new Map([...after.all("task"), ...before.all("task")].map((task) => [task.id, task]));
  const touched = [...tasks.values()].flatMap((task) => {
    const old = before.get("task", task.id);
    const current = after.get("task", task.id);
    const effect = old && awaitsUpdate(current, after) ? "stop" : effectOn(old, current);
    return effect ? { effect, task, isNew: !old } : [];
  });
  const groups = Map.groupBy(touched, ({ effect, task }) => `${task.serviceId} ${effect}`);
  return [...groups.values()].flatMap((group) => {
    const [first] = group;
    if (!first) return [];
    const names = group.map(({ isNew, task }) => {
      const node = before.get("node", task.nodeId);
      const name = [task.serviceId ? taskName(task) : "attachment", ...(isNew ? [] : [task.id])].join(".");
      return node ? `${name} on ${hostnameOf(node)}` : name;
    });
    const { make, remedy } = effects[first.effect];
    const object = first.task.serviceId ? `service ${first.task.serviceAnnotations?.name}` : "attached containers";
    return make(object, `Skein's managers would ${first.effect} these tasks: ${names.sort().join(", ")}`, remedy);
  });
}

function lostAddresses(before: Reader, after: Reader): TakeoverFinding[] {
  return before.all("service").flatMap((service) => {
    const kept = new Set(addressesOf(after.get("service", service.id)));
    const lost = addressesOf(service).filter((address) => !kept.has(address));
    if (lost.length === 0) return [];
    const remedy = "update the service under Docker and check again, or accept the change";
    return confirm(`service ${nameIn(service)}`, `Skein's managers would take away its ${lost.join(", ")}`, remedy);
  });
}
