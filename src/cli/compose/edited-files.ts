/** Finds the project's files that a restart does not apply, because a deploy has copied them into configs or secrets. */
import { readFileSync } from "node:fs";
import { posix } from "node:path";
import { call } from "../../base/engine-client.ts";
import { valueAt } from "../../base/collections/object.ts";
import { listAt } from "../../base/stacks/specs.ts";
import { inspectClientFile } from "../deploy/compose.ts";
import type { ComposeProject, ComposeService } from "../deploy/translate/project.ts";
import type { ProjectMember } from "./members.ts";
import { type DeployedProject, deployedSpecOf } from "./project.ts";

const kinds = [
  { kind: "configs", field: "Configs", id: "ConfigID", directory: "/" },
  { kind: "secrets", field: "Secrets", id: "SecretID", directory: "/run/secrets" },
] as const;
/** A larger file cannot be a copy. */
const MAX_COPY_BYTES = 1 << 20;

/** The client's file behind each path in the container. */
function filesByTarget(project: ComposeProject, service: ComposeService): Map<string, string | undefined> {
  const mounted = service.volumes.flatMap(({ type, source, target }) =>
    type === "bind" ? [[target, source] as const] : [],
  );
  const declared = kinds.flatMap(({ kind, directory }) =>
    service[kind].map(
      ({ raw }) =>
        [posix.resolve(directory, String(raw.target ?? raw.source)), project[kind][String(raw.source)]?.file] as const,
    ),
  );
  return new Map([...mounted, ...declared]);
}

export async function editedFiles(project: DeployedProject, members: readonly ProjectMember[]) {
  const edited: { path: string; name: string }[] = [];
  for (const member of members) {
    const service = project.source?.services[member.key];
    if (!project.source || !service) continue;
    const files = filesByTarget(project.source, service);
    for (const { kind, field, id, directory } of kinds) {
      for (const reference of listAt(deployedSpecOf(project, member), "TaskTemplate", "ContainerSpec", field)) {
        const path = files.get(posix.resolve(directory, String(valueAt(reference, ["File", "Name"]))));
        const file = path ? inspectClientFile(path) : undefined;
        if (!path || !file?.isReadableFile) continue;
        const object = `/${kind}/${valueAt(reference, [id])}`;
        const differs = async () => {
          const spec = valueAt(await call(project.target, { path: object }), ["Spec"]);
          const body = { Templating: valueAt(spec, ["Templating"]), Data: readFileSync(path, "base64") };
          return valueAt(await call(project.target, { method: "POST", path: `/skein/v1${object}/plan`, body }), [
            "changed",
          ]);
        };
        if (file.size === 0 || file.size > MAX_COPY_BYTES || (await differs()))
          edited.push({ path, name: member.name });
      }
    }
  }
  return edited;
}
