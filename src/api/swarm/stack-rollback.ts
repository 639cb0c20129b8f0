/** `/skein/v1/stacks/NAME/rollback`: takes a stack's services back to a release. The saved specs stay on the managers. */
import { conflict, invalid, messageOf, notFound, SkeinError } from "../../base/errors.ts";
import { int, list, optional, str, struct } from "../../base/go-json.ts";
import { comparableSpec, fingerprintOf } from "../../base/stacks/specs.ts";
import type { RollbackChoice, RollbackPlan } from "../../base/stacks/types.ts";
import type { PlanView } from "../../diagnostics/inspect/types.ts";
import {
  defaultRollbackTarget,
  RESTORABLE_RELEASES,
  servicesOfStack,
  storeRelease,
} from "../../swarm/releases/history.ts";
import type { ReleaseRecord } from "../../swarm/releases/records.ts";
import { imageIdentity } from "../../swarm/releases/restored-spec.ts";
import { type RollbackSteps, referencesIn, rollbackSteps } from "../../swarm/releases/rollback.ts";
import { isJob } from "../../swarm/manager/common/tasks.ts";
import { containerOf } from "../../swarm/specs/image-pin.ts";
import { nameOf, stoppedText } from "../../swarm/status/names.ts";
import { versionOf } from "../../swarm/store/objects.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { controlOf, findService, type SwarmApi, swarmRoute } from "./lookup.ts";
import { rehearseSpecs } from "./stack-plan.ts";
import { dataOutlook, inspectedSpec } from "./stack-preview.ts";
import { beginRelease, judgedReleases, nowOf, releaseSummary, saveRelease } from "./stack-releases.ts";
import { listVerdicts } from "./verdicts.ts";

const choiceFields = { release: optional(int), services: list(str), excluded: list(str) };

function findTarget(stack: string, releases: readonly ReleaseRecord[], number: number | undefined): ReleaseRecord {
  const hint = `skein releases ${stack} lists them`;
  if (releases.length === 0)
    throw notFound(`the stack ${stack} has no releases; only skein deploy and the console record them`);
  const target = number === undefined ? defaultRollbackTarget(releases) : releases.find((it) => it.number === number);
  if (target?.services) return target;
  const wanted =
    number === undefined
      ? "good release before the one that it runs now, other than those that were rolled back"
      : `release ${number}`;
  if (!target) throw notFound(`${stack} has no ${wanted}; ${hint}`);
  const isOld = releases.length - releases.indexOf(target) > RESTORABLE_RELEASES;
  const reason = isOld ? `only the last ${RESTORABLE_RELEASES} can be` : "its specs were not saved";
  throw invalid(`release ${target.number} of ${stack} cannot be restored: ${reason}; ${hint}`);
}

async function missingImages(api: SwarmApi, control: ControlApi, updates: RollbackSteps["updates"]) {
  const checks = updates.map(async ({ service, spec }) => {
    const container = containerOf(spec.task);
    if (!container || imageIdentity(container) === imageIdentity(containerOf(service.spec?.task))) return [];
    if ((await api.hasImage?.(control, container)) !== false) return [];
    return `service ${nameOf(service)}: the image ${container.image} is gone: no reachable node or registry has it; name another release, or exclude the service`;
  });
  return (await Promise.all(checks)).flat();
}

/** By service. A later version of a secret or config may have its name, so "not found" would mislead. */
function missingContents(control: ControlApi, updates: RollbackSteps["updates"], { number }: ReleaseRecord) {
  const problems = updates.flatMap(({ service, spec }) => {
    const gone = referencesIn(spec).filter(({ kind, id }) => !control[kind](id));
    const names = gone.map(({ kind, name }) => `${kind} ${name}`).join(" and ");
    const text = `service ${nameOf(service)}: the content that ${names} had in release ${number} was removed; name another release, or exclude the service`;
    return gone.length > 0 ? [[nameOf(service), text] as const] : [];
  });
  return new Map(problems);
}

function wouldChange(control: ControlApi, stack: string, target: ReleaseRecord, releases: readonly ReleaseRecord[]) {
  const later = releases.filter(({ number }) => number > target.number);
  const steps = rollbackSteps(control, stack, target, later, { services: [], excluded: [] }, []);
  const possible = steps.undecided.filter(({ obstacle }) => !obstacle);
  return [steps.updates, steps.started, steps.cancelled, possible].some(({ length }) => length > 0);
}

async function planRollback(api: SwarmApi, stack: string, choice: RollbackChoice) {
  const control = controlOf(api);
  const releases = judgedReleases(control, stack, nowOf(api));
  const target = findTarget(stack, releases, choice.release);
  const later = releases.filter(({ number }) => number > target.number);
  const verdicts = servicesOfStack(control, stack).length > 0 ? listVerdicts(control, stack, nowOf(api)).services : [];
  const failed = verdicts.flatMap(({ name, state }) => (state === "failed" ? name : []));
  const { updates, problems, isPartial, ...effects } = rollbackSteps(control, stack, target, later, choice, failed);
  const latest = releases.at(-1);
  const isRepeated = latest?.restores?.number === target.number && latest.result === "failed";
  if (isRepeated && failed.length > 0 && updates.length + effects.started.length + effects.undecided.length === 0)
    throw invalid(
      `${failed.join(" and ")} failed after the rollback to ${target.number}; name another release, or deploy a fix`,
    );
  const gone = missingContents(control, updates, target);
  const specs = updates.flatMap(({ spec }) => (gone.has(nameOf({ spec })) ? [] : spec));
  const { previews, warnings: ofWrites, problems: refusals } = await rehearseSpecs(api, control.draft(), specs);
  const obstacles = [...problems, ...gone.values(), ...refusals, ...(await missingImages(api, control, updates))];
  if (obstacles.length > 0) throw invalid([...obstacles, "Nothing was changed"].join("\n"));

  const ordered = [...previews.keys()].flatMap((name) => updates.filter(({ service }) => nameOf(service) === name));
  const services = ordered.map(({ service, spec, warnings }) => {
    const preview = previews.get(nameOf(service));
    return {
      name: nameOf(service),
      before: service.spec && comparableSpec(inspectedSpec(service.spec)),
      after: comparableSpec(inspectedSpec(spec)),
      changed: true,
      warnings: [...dataOutlook(control, spec).warnings, ...warnings],
      // The rollback has its own warning for a service that stays stopped.
      writeWarnings: ofWrites.get(nameOf(service))?.filter((warning) => !warning.endsWith(stoppedText)) ?? [],
      ...(preview && { plan: preview }),
    };
  });
  const shown = services.map(({ before, after }) => [before, after]);
  const fingerprint = fingerprintOf([target.number, shown, effects.started, effects.cancelled, effects.undecided]);
  const plan: RollbackPlan<PlanView> = { ...effects, target: releaseSummary(target, releases), services, fingerprint };
  return { plan, updates: ordered, isPartial };
}

export function stackRollbackRoutes(api: SwarmApi): ApiRoute[] {
  return [
    // The numbers of the releases to which a rollback would change something.
    swarmRoute("GET", "/skein/v1/stacks/:name/rollback/targets", ({ params: { name } }) => {
      const control = controlOf(api);
      const releases = judgedReleases(control, name, nowOf(api));
      const targets = releases.filter((release) => release.services && wouldChange(control, name, release, releases));
      return json(targets.map(({ number }) => number));
    }),

    // What a rollback of a stack would do. Without `release`, its target is the last good one that was not rolled back.
    swarmRoute("POST", "/skein/v1/stacks/:name/rollback/plan", async (request) => {
      const { plan } = await planRollback(api, request.params.name, await request.json(struct(choiceFields)));
      return json(plan satisfies RollbackPlan<PlanView>);
    }),

    // Applies the rollback whose plan had this `fingerprint`, as a new release. The caller must hold the lock.
    swarmRoute("POST", "/skein/v1/stacks/:name/rollback", async (request) => {
      const control = controlOf(api);
      const stack = request.params.name;
      const { lock, fingerprint, ...choice } = await request.json(
        struct({ ...choiceFields, lock: str, fingerprint: str }),
      );
      const { plan, updates, isPartial } = await planRollback(api, stack, choice);
      if (plan.fingerprint !== fingerprint) throw conflict(`the stack ${stack} has changed since the plan was made`);
      if (plan.undecided.length > 0)
        throw invalid(`name or exclude ${plan.undecided.map(({ name }) => name).join(" and ")}`);
      const restored = new Set([...plan.services.map(({ name }) => name), ...plan.started]);
      const changed = [...restored, ...plan.cancelled].sort();
      if (changed.length === 0) throw invalid("nothing needs to change");

      const { number, commit } = plan.target;
      const excluded = plan.kept.flatMap(({ name, isLeftOut }) => (isLeftOut ? name : []));
      const awaited = [...restored].filter(
        (name) => plan.started.includes(name) || !findService(control, name).stopped,
      );
      const start = { lock, commit, changed, awaited, stopped: [], restores: { number, isPartial }, excluded };
      const release = await beginRelease(control, stack, start, nowOf(api));
      try {
        for (const job of plan.cancelled.map((name) => findService(control, name)))
          await (isJob(job) ? control.stopJob(job.id) : control.stopService(job.id));
        for (const { service, spec } of updates) {
          // The managers also write a service, for example its update's status. Only a new spec is a conflict.
          const stored = findService(control, service.id);
          const isSame = stored.specVersion?.index === service.specVersion?.index;
          await control.updateService(service.id, versionOf(isSame ? stored : service), spec, false);
        }
        for (const name of plan.started) await control.startService(findService(control, name).id);
      } catch (error) {
        await storeRelease(control, stack, { ...release, result: "failed" }).catch(() => {});
        const message = `the rollback failed, and may be partly applied; repeat it with release ${number}: ${messageOf(error)}`;
        throw new SkeinError("unavailable", message);
      }
      await saveRelease(control, stack, release);
      return json({ number: release.number, awaited });
    }),
  ];
}
