/** Recognizes a removed service under another name, so that it inherits its pins and commands. This module is pure. */
import { hash } from "node:crypto";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { imageRepository } from "../../../../../base/image-reference.ts";
import { containerOf } from "../../../../specs/image-pin.ts";
import { expandedSource, isBindPath, type TaskStorage, writtenStorage } from "../../../../volumes/storage.ts";

export function commandKey({ spec }: Task): string {
  const { image = "", command = [], args = [] } = containerOf(spec) ?? {};
  return JSON.stringify([imageRepository(image), command, args]);
}

/** Templates are expanded, because `{{.Service.Name}}` gives each service another value. */
export function environmentKey(task: Task): string {
  const variables = containerOf(task.spec)?.env ?? [];
  const anyReplica = { ...task, id: "", nodeId: "", slot: 1n };
  return JSON.stringify(variables.map((variable) => expandedSource(anyReplica, variable)).sort());
}

/** A hash of the task's image repository, its command and that mount. */
export function mountKey(task: Task, { source, mount }: TaskStorage, environment = ""): string {
  const place = JSON.stringify([source, mount.target.replace(/\/+$/, ""), mount.volumeOptions?.subpath ?? ""]);
  return hash("sha256", commandKey(task) + place + environment, "base64url");
}

/** "" if the task does not write to `source`. The environment counts only for a bind mount, because unrelated services bind the same path. */
export function successorKey(task: Task, source: string): string {
  const storage = writtenStorage(task).find((other) => other.source === source);
  return storage ? mountKey(task, storage, isBindPath(source) ? environmentKey(task) : "") : "";
}

/** Returns a source that both tasks write to with the same image repository, command and mount. */
export const commonStorage = (task: Task, other: Task): string | undefined =>
  writtenStorage(task).find((own) =>
    writtenStorage(other).some(
      (theirs) => own.source === theirs.source && mountKey(task, own) === mountKey(other, theirs),
    ),
  )?.source;
