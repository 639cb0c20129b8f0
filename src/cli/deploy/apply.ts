/** Applies an accepted plan, and records it as a release. */
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { messageOf, SkeinError } from "../../base/errors.ts";
import { isBuildTag } from "../../base/image-reference.ts";
import type { DeployLock } from "../../base/stacks/deploy-lock.ts";
import { replayPlan } from "../../base/stacks/replay.ts";
import { listReleases } from "../../base/stacks/running.ts";
import { stoppedText } from "../../swarm/status/names.ts";
import { writeStderr, writeStdout } from "../output.ts";
import { asText, changedServices, continuingJobs, type DeployPlan, planHasChanges, runsAtDeploy } from "./plan.ts";
import { type PathPlan, withProjectPaths } from "./project-paths.ts";
import type { ImageFlags } from "./pull-policy.ts";
import { askGit } from "./repository.ts";
import { reportStillStopped, resumeServices, stopServices } from "./resume.ts";
import type { StackDraft } from "./translate/draft.ts";
import { deployedSpec } from "./translate/inputs.ts";

interface AcceptedDeploy {
  readonly target: EngineAddress;
  readonly flags: ImageFlags;
  readonly lock: DeployLock;
  readonly stack: StackDraft;
  readonly plan: DeployPlan;
  readonly paths: PathPlan;
}

export async function applyDeploy(deploy: AcceptedDeploy): Promise<void> {
  const { target, lock, stack, plan, paths } = deploy;
  // A client that was killed after its last change has left that state out of the history.
  const wasInterrupted = async () =>
    (await listReleases(target, stack.project.name)).releases[0]?.result === "interrupted";
  if (!planHasChanges(plan) && !(await wasInterrupted())) return await applyWithWritersStopped(deploy);
  const copyWriters = paths.writers.filter((name) => !plan.resumed?.includes(name)).map((name) => ({ name, jobs: [] }));
  const start = {
    commit: await askGit(stack.directory, "describe", "--always", "--dirty", "--exclude=*"),
    changed: changedServices(plan),
    awaited: plan.order,
    stopped: [...copyWriters, ...(plan.jobWriters ?? [])],
  };
  await lock.release(start, () => applyWithWritersStopped(deploy));
}

/** Copies the paths and applies the plan. Afterwards, only the services that must wait for a job are still stopped. */
async function applyWithWritersStopped(deploy: AcceptedDeploy): Promise<void> {
  const { target, flags, stack, plan, paths } = deploy;
  const { resumed = [], jobWriters = [] } = plan;
  const writers = [...paths.writers, ...jobWriters.map(({ name }) => name)];
  let held: typeof jobWriters = [];
  const resume = (names: readonly string[]) =>
    resumeServices(
      target,
      stack.project,
      names.filter((name) => !held.some((writer) => writer.name === name)),
    );
  try {
    await stopServices(target, stack.project, writers);
    await withProjectPaths(target, stack, paths, async () => {
      // From here on, a job may run even if the deploy fails.
      held = jobWriters;
      if (planHasChanges(plan)) await applyPlan(deploy);
      else if (flags.withRegistryAuth) await storeCredentials(deploy);
    });
  } catch (error) {
    await resume(writers.filter((writer) => !resumed.includes(writer)));
    held.forEach(reportStillStopped);
    throw error;
  }
  await resume([...resumed, ...writers]);
}

async function applyPlan({ target, lock, stack, plan }: AcceptedDeploy): Promise<void> {
  const planned = plan.comparison.services.flatMap(({ warnings }) => warnings);
  writeStdout(`Deploying ${stack.project.name}\n`);
  try {
    // Each anonymous volume that is taken over from Compose is recorded in a config. These configs are outside the
    // stack, so that the data is still found after `docker stack rm`.
    for (const [record, volume] of stack.adoptions) {
      if (stack.swarm.adoptedVolumes.has(record)) await call(target, { method: "DELETE", path: `/configs/${record}` });
      const body = { Name: record, Data: Buffer.from(volume).toString("base64") };
      await call(target, { method: "POST", path: "/configs/create", body });
    }
    const warnings = await replayPlan(target, plan, { skipped: continuingJobs(plan), signal: lock.signal });
    // The deploy starts the stopped services afterwards, and its plan shows which jobs run.
    const isNoise = (warning: string) => warning.endsWith(stoppedText) || /^job \S+ was not run: /.test(warning);
    writeStderr(asText(warnings.filter((warning) => !planned.includes(warning) && !isNoise(warning))));
  } catch (error) {
    const hint = "a part of the plan may have been applied; deploy again to complete it";
    throw new SkeinError("unavailable", messageOf(error), { hint });
  }
}

/**
 * Gives an unchanged stack the user's registry credentials. Jobs are left out, because an update would run them. Like
 * any update, this replaces the target of `docker service rollback`.
 */
async function storeCredentials({ target, lock, plan }: AcceptedDeploy): Promise<void> {
  const skipped = plan.comparison.services.flatMap(({ name, after }) =>
    isBuildTag(deployedSpec(after, "").TaskTemplate.ContainerSpec.Image) || runsAtDeploy(after) ? name : [],
  );
  if (skipped.length === plan.order.length) return;
  writeStdout("Storing the registry credentials, which restarts nothing\n");
  await replayPlan(target, plan, { skipped, signal: lock.signal });
}
