/**
 * Finds the services that must not run during a job. Compose stops a changed service before the job that it waits for.
 * A swarm keeps it serving, which is safe only if the two write to different files. A service that is scaled up from
 * zero would not wait for the job at all. This file is pure.
 */
import { valueAt } from "../../base/collections/object.ts";
import { projectMembers, withDependencies } from "../compose/members.ts";
import { servicesReplacedAnyway } from "./new-defaults.ts";
import { type DeployPlan, isJobSpec, type JobWriter, runsAtDeploy } from "./plan.ts";
import { isPathWithin } from "./translate/contents.ts";
import { type DraftMount, mustComplete, type ServiceDraft, type StackDraft, writtenData } from "./translate/draft.ts";
import { swarmServiceName } from "./translate/inputs.ts";

const contains = (outer: DraftMount, inner: DraftMount): boolean =>
  outer.type === "bind" && inner.type === "bind"
    ? isPathWithin(outer.source, inner.source)
    : outer.source === inner.source;

const writeSameData = (first: ServiceDraft, second: ServiceDraft): boolean =>
  writtenData(first).some((mount) =>
    writtenData(second).some((other) => contains(mount, other) || contains(other, mount)),
  );

/** A service that is stopped already counts too, because a failed or interrupted deploy leaves it so. */
export function findJobWriters(stack: StackDraft, plan: DeployPlan): JobWriter[] {
  const members = projectMembers(stack.project);
  const replaced = servicesReplacedAnyway(plan, []);
  const nameOf = ({ name }: ServiceDraft) => swarmServiceName(stack.project, name);
  const willRun = (job: string) =>
    plan.completing.includes(job) ||
    plan.comparison.services.some(
      ({ name, changed, after }) => name === job && (isJobSpec(after) ? runsAtDeploy(after) : changed),
    );
  return stack.services.flatMap((service) => {
    const name = nameOf(service);
    const { before } = plan.comparison.services.find((compared) => compared.name === name) ?? {};
    const isIdle = service.replicas > 0 && valueAt(before, ["Mode", "Replicated", "Replicas"]) === 0;
    if (!isIdle && !replaced.has(name) && !plan.resumed?.includes(name)) return [];
    if (!service.getsDefaults || isJobSpec(service.existing) || mustComplete(service, stack)) return [];
    if (!isIdle && service.source.deploy.labels["skein.placement.writers"] === "multiple") return [];
    const own = members.filter((member) => member.name === name);
    const conditions = withDependencies(members, own).flatMap(({ dependencies }) => dependencies);
    const awaitedAs = (wanted: string) =>
      stack.services.filter((other) =>
        conditions.some(({ key, condition }) => key === other.name && condition === wanted),
      );
    const completing = awaitedAs("service_completed_successfully");
    const jobs = completing
      .filter((job) => (isIdle || writeSameData(job, service)) && willRun(nameOf(job)))
      .map(nameOf);
    const prerequisites = [...completing, ...awaitedAs("service_healthy")].map(nameOf);
    return jobs.length > 0 ? { name, jobs, prerequisites, isIdle } : [];
  });
}
