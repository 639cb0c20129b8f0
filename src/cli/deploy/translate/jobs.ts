/** Turns the entries of Compose's `jobs` into services with the label `skein.schedule`. */
import { isObject, valueAt } from "../../../base/collections/object.ts";
import type { DeployFindings } from "./findings.ts";

type Section = Readonly<Record<string, unknown>>;

/** The keys of a service that the specification does not give a job. */
export const serviceOnlyKeys: ReadonlySet<string> = new Set(
  "attach container_name deploy develop external_links links post_start pre_start pre_stop provider restart scale".split(
    " ",
  ),
);

/** A value that comes from a variable is a string. */
export const isFalseValue = (value: unknown): boolean => /^(?:false|no?|off)$/i.test(String(value));

function scheduleOf(triggers: unknown, place: string, findings: DeployFindings): string {
  const [first, ...others] = [valueAt(triggers, ["schedule"]) ?? []].flat();
  const manual = valueAt(triggers, ["manual"]);
  if (others.length > 0) findings.fail(`${place}.schedule`, "a job has one schedule; add a job for each of the others");
  if (first === undefined) {
    if (manual === undefined || isFalseValue(manual)) findings.fail(place, "give the job a schedule, or manual: true");
    return "manual";
  }
  if (isFalseValue(manual))
    findings.refuse(`${place}.manual`, "jobs.triggers.manual", "`skein job run` can start any job; remove the key");
  const { cron, timezone, missed_fires } = isObject(first) ? first : ({ cron: first } as Section);
  if (typeof cron !== "string" || cron === "") findings.fail(`${place}.schedule`, "expected a cron expression");
  if (missed_fires === "one")
    findings.note(`${place}.schedule.missed_fires`, "a missed run is made up only if it is less than an hour late");
  else if (missed_fires !== undefined) {
    const reason = "the latest missed run is made up if it is less than an hour late; remove the key";
    findings.refuse(`${place}.schedule.missed_fires`, "jobs.triggers.schedule.missed_fires", reason);
  }
  return `${timezone ? `CRON_TZ=${timezone} ` : ""}${cron}`;
}

/** Returns the services together with the jobs, in the order of their names, as Compose lists a section. */
export function servicesWithJobs(services: Section, jobs: Section, findings: DeployFindings): Section {
  const jobsAmong = (entry: unknown) =>
    Object.keys(valueAt(entry, ["depends_on"]) ?? {}).filter((name) => Object.hasOwn(jobs, name));
  for (const [name, service] of Object.entries(services))
    for (const job of jobsAmong(service))
      findings.fail(`services.${name}.depends_on.${job}`, `no deploy runs a job; move ${job} to \`services\``);
  const converted = Object.entries(jobs).map(([name, job]): [string, unknown] => {
    const { triggers, depends_on, ...fields } = isObject(job) ? job : ({} as Section);
    for (const other of jobsAmong(job)) {
      const reason = "a job's run starts no other job; run both commands in one job";
      findings.refuse(`jobs.${name}.depends_on.${other}`, "services.depends_on", reason);
    }
    const awaited = Object.entries(depends_on ?? {}).filter(([other]) => !Object.hasOwn(jobs, other));
    const labels = { "skein.schedule": scheduleOf(triggers, `jobs.${name}.triggers`, findings) };
    const deploy = { mode: "replicated-job", restart_policy: { condition: "none" }, labels };
    return [name, { ...fields, depends_on: Object.fromEntries(awaited), deploy, isFromJobs: true }];
  });
  return Object.fromEntries([...Object.entries(services), ...converted].sort(([a], [b]) => (a < b ? -1 : 1)));
}
