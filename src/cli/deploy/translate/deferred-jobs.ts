/** Defers a job that depends on a service without replicas, as a migration does in the first step of a restore. */
import { becomesJob, mustComplete, type ServiceDraft, type StackDraft } from "./draft.ts";

const isScheduled = ({ source }: ServiceDraft): boolean => "skein.schedule" in source.deploy.labels;

/** Returns a required dependency, direct or not, that has no replicas. A job that runs on request never has any. */
function absentDependency(service: ServiceDraft, { services }: StackDraft): ServiceDraft | undefined {
  const needed = new Set([service]);
  for (const { source } of needed) {
    for (const other of services) {
      const dependency = source.depends_on[other.name];
      if (dependency && dependency.required !== false && !isScheduled(other)) needed.add(other);
    }
  }
  return [...needed].find(({ replicas }) => replicas === 0);
}

/** Gives the job no replicas either. The deploy that restores the dependency's then changes the job, which runs it. */
export function deferJob(service: ServiceDraft, stack: StackDraft): void {
  const { mode } = service.source.deploy;
  const runsOnce = mode === "replicated-job" || becomesJob(service, stack) || mustComplete(service, stack);
  if (!runsOnce || !service.getsDefaults || isScheduled(service) || mode.startsWith("global")) return;
  const absent = absentDependency(service, stack);
  if (!absent || absent === service) return;
  service.deploy.replicas = 0;
  stack.findings.note(
    service.place,
    `does not run while ${absent.name} has no replicas; the deploy that starts it runs this job`,
  );
}
