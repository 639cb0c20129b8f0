/** Plans the deploy of an upload. */
import { valueAt } from "../../base/collections/object.ts";
import type { EngineAddress } from "../../base/engine-client.ts";
import { invalid } from "../../base/errors.ts";
import { listenerOf } from "../../base/stacks/endpoint.ts";
import { planStack, recordStack, type StackPlan } from "../../base/stacks/plan.ts";
import type { RecordedService } from "../../base/stacks/recorder.ts";
import type { RunningStack } from "../../base/stacks/running.ts";
import { listAt } from "../../base/stacks/specs.ts";
import type { StackComparison } from "../../base/stacks/types.ts";
import { type DockerCli, runStackDeploy } from "./cli.ts";
import { isUnanchored, type StackUpload, withUserPaths } from "./upload.ts";

/** Throws if a service mounts a relative path, and the upload names no directory to resolve it against. */
function refuseUnanchoredBinds({ name, spec }: RecordedService): void {
  for (const mount of listAt(spec, "TaskTemplate", "ContainerSpec", "Mounts")) {
    const source = String(valueAt(mount, ["Source"]) ?? "");
    if (isUnanchored(source)) {
      throw invalid(
        `service ${name} mounts the relative path ${withUserPaths(source)}: enter the directory on the nodes that it starts from`,
      );
    }
  }
}

const lookupNotice = /^image (\S+) could not be accessed on a registry[\s\S]*?versions of the image\.$/gm;

/**
 * The CLI says for each service whose image no registry has that its nodes may run different images. This keeps one
 * such notice for each image, and none if the managers pin it.
 */
export function cliWarnings({ services, warnings }: Pick<StackComparison, "services" | "warnings">): string[] {
  const imageOf = (spec: unknown) => valueAt(spec, ["TaskTemplate", "ContainerSpec", "Image"]);
  const unpinned = new Set(services.flatMap(({ after, isImagePinned }) => (isImagePinned ? [] : imageOf(after))));
  return warnings
    .join("\n")
    .replace(lookupNotice, (notice, image) => (unpinned.delete(image) ? notice : ""))
    .split("\n")
    .filter(Boolean);
}

export async function planUpload(
  target: EngineAddress,
  cli: DockerCli,
  stack: RunningStack,
  upload: StackUpload,
  signal: AbortSignal,
): Promise<StackPlan> {
  const recorded = await recordStack(target, stack, (handle) =>
    runStackDeploy({ cli, stack: stack.name, upload, engine: listenerOf(handle), signal }),
  );
  recorded.recording.services.forEach(refuseUnanchoredBinds);
  return await planStack(target, recorded);
}
