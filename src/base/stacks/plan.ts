/**
 * A deploy's plan, for `skein deploy` and the console. It is the recorded requests of `docker stack deploy`, which a
 * manager has tried on a copy of its store. `replay.ts` sends the same requests.
 */
import { isDeepStrictEqual } from "node:util";
import type { EngineAddress } from "../engine-client.ts";
import { invalid } from "../errors.ts";
import type { CliHandler } from "./endpoint.ts";
import { removalOrder } from "./password-order.ts";
import { type Recording, recorder } from "./recorder.ts";
import { callStack, loadStack, type RunningStack } from "./running.ts";
import { comparableSpec, differingPaths, fingerprintOf, listAt } from "./specs.ts";
import type { RehearsedDeploy, StackComparison } from "./types.ts";

export interface RecordedStack {
  readonly running: RunningStack;
  readonly recording: Recording;
  /** The services to remove. */
  readonly removed: readonly string[];
  /** What the CLI printed about the file. */
  readonly warnings: readonly string[];
}

export interface StackPlan<Plan = unknown> extends RecordedStack {
  readonly comparison: StackComparison<Plan>;
  /** The services' names, in the order in which to write them. */
  readonly order: readonly string[];
}

const byName = (first: { name: string }, second: { name: string }) => (first.name < second.name ? -1 : 1);

/** `runCli` runs `docker stack deploy` against the given engine, and returns its warnings. */
export async function recordStack(
  target: EngineAddress,
  running: RunningStack,
  runCli: (engine: CliHandler) => Promise<string[]>,
  removed: readonly string[] = [],
): Promise<RecordedStack> {
  const { recording, handle } = recorder(target);
  const warnings = await runCli(handle);
  // The CLI's order is random.
  for (const writes of [recording.networks, recording.contents, recording.services]) writes.sort(byName);
  return { running, recording, removed, warnings };
}

/** Throws if the managers would refuse any request, or if a service would get replicas that cannot start. */
export async function planStack<Plan>(target: EngineAddress, recorded: RecordedStack): Promise<StackPlan<Plan>> {
  const { running, recording, warnings } = recorded;
  const body = {
    removed: removalOrder(recorded.running, recorded.recording, recorded.removed).first,
    networks: recording.networks.map(({ spec }) => spec),
    contents: recording.contents,
    services: recording.services.map(({ spec, failedLookup }) => ({ spec, wasLookedUp: failedLookup !== undefined })),
  };
  const request = { method: "POST", path: "plan", body };
  const rehearsed = (await callStack(target, running.name, request, recording.prefix)) as RehearsedDeploy<Plan>;
  for (const { name, before } of rehearsed.services) {
    if (before && !running.services.some(({ Spec }) => Spec.Name === name))
      throw invalid(`the service ${name} exists outside this stack; choose another name`);
  }
  const services = rehearsed.services.toSorted(byName).map(({ plan, warnings: dataWarnings, ...service }) => {
    const before = service.before === undefined ? undefined : comparableSpec(service.before);
    const after = comparableSpec(service.after);
    const changed = !before || differingPaths(before, after).length > 0;
    const isAffected = changed || listAt(plan, "steps").length > 0;
    return {
      ...service,
      before,
      after,
      changed,
      warnings: changed ? dataWarnings : [],
      ...(isAffected && plan && { plan }),
    };
  });
  const waits = services.flatMap(({ name, changed, scalingWait }) =>
    changed && scalingWait ? `service ${name}: its further replicas would be ${scalingWait}` : [],
  );
  if (waits.length > 0)
    throw invalid([...waits, "Nothing was deployed. In the file, these labels go under deploy.labels"].join("\n"));

  const order = rehearsed.services.map(({ name }) => name);
  const objects = {
    networks: recording.networks.map(({ name }) => name),
    contents: rehearsed.contents,
    others: running.services.map(({ Spec }) => Spec.Name).filter((name) => !order.includes(name)),
  };
  const fingerprint = fingerprintOf([objects, services.map(({ before, after }) => [before, after])]);
  return { ...recorded, order, comparison: { ...objects, services, warnings, fingerprint } };
}

/** Whether the plan would still make the same changes. Throws if the managers would now refuse it. */
export async function isPlanCurrent(target: EngineAddress, plan: StackPlan): Promise<boolean> {
  const specs = ({ services }: RunningStack) => services.map(({ Spec }) => Spec);
  if (!isDeepStrictEqual(specs(plan.running), specs(await loadStack(target, plan.running.name)))) return false;
  return (await planStack(target, plan)).comparison.fingerprint === plan.comparison.fingerprint;
}
