/** The database servers of one task: what its node reports of them, and the look for another one before it starts. */
import { create, equals } from "@bufbuild/protobuf";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { type DatabaseStatus, DatabaseStatusSchema } from "#proto/docker/swarmkit/types_pb.js";
import { labelValue } from "../../base/labels/values.ts";
import type { Logger } from "../../base/log.ts";
import { isOneOff } from "../../swarm/specs/one-off.ts";
import { storageName } from "../../swarm/volumes/storage.ts";
import type { Containers, SeenDatabases, ServerBeside } from "../types.ts";
import { SERVICE_ID_LABEL, SERVICE_NAME_LABEL } from "./container.ts";
import type { DatabaseWatch } from "./database-watch.ts";
import { TASK_LABEL } from "./task-label.ts";

export interface DatabaseHost {
  readonly containers: Pick<Containers, "databases" | "serversBeside">;
  readonly databaseWatch: DatabaseWatch;
  readonly log: Logger;
}

/** A task's name is SERVICE.SLOT.ID. A global service has its node's ID for a slot. */
const slotOf = ({ labels }: ServerBeside): string => labels["com.docker.swarm.task.name"]?.split(".").at(-2) ?? "";

/** Nothing is withdrawn: the engine's sightings end with its process, and the status does not. */
function withSightings(before: DatabaseStatus | undefined, seen: SeenDatabases): DatabaseStatus | undefined {
  if (seen.mounts.length === 0 && !seen.isSettled) return before;
  const known = before?.mounts ?? [];
  const added = seen.mounts.filter(({ target }) => !known.some((mount) => mount.target === target));
  return create(DatabaseStatusSchema, {
    server: (known.length > 0 && before?.server) || seen.mounts[0]?.server || seen.server || before?.server || "",
    mounts: [...known, ...added.map(({ target, volume = "" }) => ({ target, anonymousVolume: volume }))],
  });
}

function waitText(other: ServerBeside, { serviceAnnotations }: Task): string {
  const service = other.labels[SERVICE_NAME_LABEL];
  if (other.isTask && service === serviceAnnotations?.name) {
    return (
      `waiting for ${service}.${slotOf(other)}, which runs ${other.server} on ${storageName(other.source)}. ` +
      "Scale the service back, or give a cluster the label skein.replica.volumes=separate"
    );
  }
  const who = other.isTask ? `service ${service}` : `container ${other.name}`;
  const remedy = other.isTask
    ? `'docker service rm ${service}'`
    : `'docker rm --force ${other.name}' on the task's node`;
  return (
    `waiting for ${who}, which runs ${other.server} on ${storageName(other.source)}. If this service replaces it, run ${remedy}. ` +
    `If it is no server, mount the files read-only, or give ${serviceAnnotations?.name} the label skein.placement.writers=multiple`
  );
}

export class TaskDatabases implements Disposable {
  readonly #host: DatabaseHost;
  readonly #taskId: string;
  /** The servers of jobs and one-offs are not reported, and hold nothing back. */
  readonly #isExempt: boolean;
  #status: DatabaseStatus | undefined;
  #report: (status: DatabaseStatus) => void = () => {};
  #watched: { readonly id: string; readonly turns: Disposable } | undefined;
  #startingId = "";

  constructor(host: DatabaseHost, task: Task) {
    this.#host = host;
    this.#taskId = task.id;
    this.#status = task.status?.mounts?.database;
    this.#isExempt = task.jobIteration !== undefined || isOneOff(task.serviceAnnotations);
    if (this.#isExempt) host.databaseWatch.exemptTasks.add(task.id);
  }

  get status(): DatabaseStatus | undefined {
    return this.#status;
  }

  /** The anonymous volumes that hold a database, which outlast the task's container. */
  get keptVolumes(): string[] {
    return this.#status?.mounts.flatMap(({ anonymousVolume }) => anonymousVolume || []) ?? [];
  }

  onChange(report: (status: DatabaseStatus) => void): void {
    this.#report = report;
  }

  /** Begins to look for servers in the running container. A task without writable mounts costs nothing. */
  watch(id: string, hasWritableMounts: boolean): void {
    if (this.#isExempt || !hasWritableMounts || this.#watched) return;
    this.#watched = { id, turns: this.#host.databaseWatch.add(id, () => this.look()) };
  }

  /** Never rejects. */
  async look(): Promise<void> {
    if (!this.#watched) return;
    try {
      const seen = await this.#host.containers.databases(this.#watched.id);
      const before = this.#status;
      const after = withSightings(before, seen);
      if (!after || (before && equals(DatabaseStatusSchema, before, after))) return;
      this.#status = after;
      this.#report(after);
    } catch (error) {
      this.#host.log.debug("failed to look for database servers; retrying at the task's next turn", { error });
    }
  }

  /** Takes the last look at a container that has exited. */
  async finish(): Promise<void> {
    await this.look();
    this.#unwatch();
  }

  /**
   * Returns why the task's container must not start. With `isStarting`, a container that may start counts as running for
   * later checks until `endStart`, so that two tasks cannot pass together.
   */
  async obstacle(task: Task, id: string, isStarting: boolean): Promise<string | undefined> {
    const { containers, databaseWatch } = this.#host;
    const { writerCheck, startCheck } = task;
    // A leader of 0.7 sends no writer check, and leaves only standalone containers to the node.
    const isFirstStart = startCheck?.needsSingleWriter && startCheck.isFirstStart;
    if (!writerCheck && !isFirstStart) return undefined;
    const counts = (other: ServerBeside) => {
      if (writerCheck && !writerCheck.targets.includes(other.target)) return false;
      if (!other.isTask) return labelValue(other.labels, "skein.placement.writers") !== "multiple";
      const serviceId = other.labels[SERVICE_ID_LABEL] ?? "";
      if (!writerCheck || writerCheck.toleratedServiceIds.includes(serviceId)) return false;
      const isSameSlot = serviceId === task.serviceId && (task.slot === 0n || slotOf(other) === String(task.slot));
      return !isSameSlot && !databaseWatch.exemptTasks.has(other.labels[TASK_LABEL] ?? "");
    };
    const starting = [...databaseWatch.starting];
    if (isStarting) {
      this.#startingId = id;
      databaseWatch.starting.add(id);
    }
    const writer = (await containers.serversBeside(id, starting)).find(counts);
    if (!writer) return undefined;
    this.endStart();
    await databaseWatch.lookAt(writer.id);
    return waitText(writer, task);
  }

  endStart(): void {
    this.#host.databaseWatch.starting.delete(this.#startingId);
  }

  #unwatch(): void {
    this.endStart();
    this.#watched?.turns[Symbol.dispose]();
    this.#watched = undefined;
  }

  [Symbol.dispose](): void {
    this.#unwatch();
    this.#host.databaseWatch.exemptTasks.delete(this.#taskId);
  }
}
