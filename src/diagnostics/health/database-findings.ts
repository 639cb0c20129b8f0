/** Reports two servers on one database's files. That happens if images of unknown names start together on a new volume. Pure. */
import { posix } from "node:path";
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isLost, stateOf } from "../../swarm/manager/common/tasks.ts";
import { allowsMultipleWriters } from "../../swarm/manager/deciding/records/pinned.ts";
import { nameOf, nodeNameOf } from "../../swarm/status/names.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { storageName, storageOf } from "../../swarm/volumes/storage.ts";
import { aboutService, finding } from "./findings.ts";
import type { Finding } from "./types.ts";

function databasesOf(task: Task, service: Service) {
  const { server = "", mounts = [] } = task.status?.mounts?.database ?? {};
  return mounts.flatMap(({ target }) => {
    const storage = storageOf(task).find(({ mount }) => posix.resolve("/", mount.target) === target);
    const key = storage && `${task.nodeId} ${posix.join(storage.source, storage.mount.volumeOptions?.subpath ?? "")}`;
    return storage && key ? { key, source: storage.source, server, task, service } : [];
  });
}

export function databaseFindings(swarm: Pick<ControlApi, "node" | "services" | "tasks">): Finding[] {
  const services = new Map(swarm.services().map((service) => [service.id, service]));
  const running = swarm.tasks().flatMap((task) => {
    const isUp = task.status?.mounts?.database && [TaskState.STARTING, TaskState.RUNNING].includes(stateOf(task));
    const service = isUp && !isLost(swarm.node(task.nodeId)) && services.get(task.serviceId);
    return service && !allowsMultipleWriters(service) ? databasesOf(task, service) : [];
  });
  // Different servers have different files, also in one directory.
  return [...Map.groupBy(running, ({ key, server }) => `${key} ${server}`)].flatMap(([key, writers]) => {
    const slots = [...new Set(writers.map(({ task, service }) => `${nameOf(service)}.${task.slot}`))].sort();
    const last = writers.toSorted((a, b) => nameOf(a.service).localeCompare(nameOf(b.service))).at(-1);
    if (!last || slots.length < 2) return [];
    const { server, source, task, service } = last;
    const what = `${slots.join(" and ")} each run ${server} on ${storageName(source)} on ${nodeNameOf(swarm.node(task.nodeId))}`;
    return finding("database-two-servers", aboutService(service.id, nameOf(service)), { what, key });
  });
}
