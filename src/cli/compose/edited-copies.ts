/** Finds the settings that a restart does not apply, because a service mounts its node's copy of them. */
import { join, posix } from "node:path";
import { list, str, struct } from "../../base/go-json.ts";
import { summarizePath } from "../../base/storage/path-summary.ts";
import { readProjectRecord } from "../deploy/project-record.ts";
import { filterQuery, readDecoded, summarizeOnNode } from "../deploy/survey.ts";
import { deployedSpec } from "../deploy/translate/inputs.ts";
import { fileDifferences, isServiceData } from "../deploy/translate/path-choices.ts";
import { deployedMounts, isRelativeKey } from "../deploy/translate/paths.ts";
import type { ProjectMember } from "./members.ts";
import { type DeployedProject, deployedSpecOf } from "./project.ts";

/** Leaves out what any service can write. A node that does not respond contributes nothing. */
export async function editedCopies(project: DeployedProject, members: readonly ProjectMember[]) {
  const { target, source, stack } = project;
  const record = source && (await readProjectRecord(target, stack.name));
  const copies = [...(record?.paths ?? [])].flatMap(([key, path]) => (isRelativeKey(key) ? path : []));
  const writable = stack.services
    .flatMap(({ Spec }) => deployedMounts(deployedSpec(Spec, "")))
    .flatMap(({ path, isWritable }) => (isWritable ? path : []));
  const edited: { path: string; name: string }[] = [];
  for (const member of members) {
    const { key, name } = member;
    for (const mount of deployedMounts(deployedSpec(deployedSpecOf(project, member), ""))) {
      const bind = source?.services[key]?.volumes.find((volume) => posix.resolve("/", volume.target) === mount.target);
      if (bind?.type !== "bind" || !copies.includes(mount.path) || isServiceData(mount.path, writable)) continue;
      const kind = (await summarizePath(bind.source, false).catch(() => undefined))?.kind;
      if (kind !== "file" && kind !== "directory") continue;
      const filters = filterQuery({ service: [name], "desired-state": ["running"] });
      const tasks = await readDecoded(target, `/tasks?${filters}`, list(struct({ NodeID: str })));
      const node = tasks.find(({ NodeID }) => NodeID)?.NodeID ?? record?.nodeId ?? "";
      const request = [{ path: mount.path, withFiles: true }];
      const [found] = await summarizeOnNode({ kind: "node", via: target, node }, request).catch(() => []);
      if (!found) continue;
      const { changed, onlyHere } = fileDifferences(await summarizePath(bind.source, true), found);
      const settings = [...changed, ...onlyHere].filter(
        (file) => !isServiceData(posix.join(mount.path, file), writable),
      );
      edited.push(...settings.map((file) => ({ path: join(bind.source, file), name })));
    }
  }
  return edited;
}
