/** Compares the files that become secrets and configs with those that their services have read on a node so far. */
import { posix } from "node:path";
import { messageOf } from "../../base/errors.ts";
import { type PathSummary, summarizePath } from "../../base/storage/path-summary.ts";
import { contentTarget, fileContents } from "./translate/contents.ts";
import type { StackDraft } from "./translate/draft.ts";
import { surveyedNodeName } from "./translate/inputs.ts";
import { fileDifferences } from "./translate/path-choices.ts";
import { deployedMounts, isRelativeKey, pathKeyOf } from "./translate/paths.ts";

/** Lists the nodes' files that this deploy replaces with the client's. Once it has, no service reads them. */
function supersededFiles(stack: StackDraft) {
  const { swarm, location } = stack;
  const files = fileContents(stack).flatMap(({ service, kind, file, target }) => {
    const { Configs = [], Secrets = [] } = service.existing?.TaskTemplate.ContainerSpec ?? {};
    const deployed = kind === "secrets" ? Secrets : Configs;
    if (deployed.some(({ File }) => contentTarget(kind, File.Name) === target)) return [];
    const key = pathKeyOf(file, stack);
    const container = swarm.containers.find((other) => other.service === service.name && other.binds?.has(target));
    const path =
      deployedMounts(service.existing).find((mount) => mount.target === target)?.path ??
      container?.binds?.get(target) ??
      location.known.get(key) ??
      (isRelativeKey(key) && !key.startsWith("~") ? posix.join(location.directory, key) : undefined);
    return path ? { key, kind, file, path, nodeId: container?.nodeId ?? service.homeNodeId } : [];
  });
  return [...new Map(files.map((entry) => [JSON.stringify(entry), entry])).values()].filter(
    ({ file, path, nodeId }) => stack.isRemote || nodeId !== swarm.nodeId || path !== file,
  );
}

/** Adds its warnings to the stack's findings. */
export async function compareContentOrigins(
  stack: StackDraft,
  summarizeOn: (nodeId: string, paths: { path: string; withFiles: boolean }[]) => Promise<readonly PathSummary[]>,
): Promise<void> {
  for (const [nodeId, files] of Map.groupBy(supersededFiles(stack), (entry) => entry.nodeId)) {
    const request = files.map(({ path }) => ({ path, withFiles: true }));
    const summaries = await summarizeOn(nodeId, request).catch(messageOf);
    for (const [index, { key, kind, file, path }] of files.entries()) {
      const where = `${path} on ${surveyedNodeName(stack.swarm, nodeId)}`;
      if (typeof summaries === "string") {
        stack.findings.note(key, `it was not compared with ${where}: ${summaries}`);
        continue;
      }
      const found = summaries[index];
      if (found?.kind !== "file" || fileDifferences(await summarizePath(file, true), found).changed.length === 0)
        continue;
      stack.findings.note(
        key,
        `warning: this machine's file differs from ${where}, and the services will read this machine's, ` +
          `as a ${kind.slice(0, -1)}. To keep the node's values, first copy that file to this machine`,
      );
    }
  }
}
