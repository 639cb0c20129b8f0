/** Decides which services a rollback changes, starts and leaves alone. It only reads the swarm. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { notFound } from "../../base/errors.ts";
import { isBuildTag, parseReference, repositoryOf } from "../../base/image-reference.ts";
import { labelValue } from "../../base/labels/values.ts";
import type { RollbackChoice, RollbackEffects, UndecidedService } from "../../base/stacks/types.ts";
import { hasNoReplicas, scheduleOf } from "../manager/deciding/jobs/record.ts";
import { listJobs } from "../manager/deciding/jobs/status.ts";
import { isUpdateWaiting } from "../manager/deciding/records/update-status.ts";
import { isJob } from "../manager/common/tasks.ts";
import { containerOf } from "../specs/image-pin.ts";
import { prerequisitesOf } from "../specs/start-order.ts";
import { nameOf } from "../status/names.ts";
import type { ControlApi } from "../types.ts";
import { accessOf } from "../volumes/access.ts";
import { connectedSpec, type Neighbour } from "./connections.ts";
import { latestRunNumber, servicesOfStack, withNetworkTargets } from "./history.ts";
import { jobNames } from "./jobs.ts";
import { type ReleaseRecord, type SavedService, savedSpec } from "./records.ts";
import {
  hasData,
  haveSameMounts,
  imageIdentity,
  isSameServiceSpec,
  restoredSpec,
  returningData,
  withoutWaitsFor,
} from "./restored-spec.ts";

export interface RollbackSteps extends RollbackEffects {
  readonly updates: readonly {
    readonly service: Service;
    readonly spec: ServiceSpec;
    readonly warnings: readonly string[];
  }[];
  /** Whether the user has named services, and another one that could go back is neither named nor excluded. */
  readonly isPartial: boolean;
  /** Why the rollback cannot be applied. */
  readonly problems: readonly string[];
}

const UNCHANGED = "it is unchanged";
const KEEPS_CONNECTIONS = "it keeps the networks, policy, ports or domains that fit the services that stay";

const imageOf = (spec: ServiceSpec | undefined): string => containerOf(spec?.task)?.image ?? "";
const repositoryIn = (spec: ServiceSpec): string => repositoryOf(parseReference(imageOf(spec)));

/**
 * Whether the image of a service with data is the application's, given the stack's specs at the time. A backup job, a
 * tool without replicas, or whatever waits for the service is no evidence: it may use a database's image for its client programs.
 */
function isApplicationImage(own: ServiceSpec, stack: readonly ServiceSpec[], stateful: ReadonlySet<string>): boolean {
  const isEvidence = (spec: ServiceSpec) => {
    if (isBuildTag(imageOf(spec)) && labelValue(spec.annotations?.labels, "skein.image.source") === "swarm")
      return true;
    const isTool = hasNoReplicas(spec) || (spec.mode.case === "replicated" && spec.mode.value.replicas === 0n);
    if (isTool || prerequisitesOf(spec).includes(nameOf({ spec: own }))) return false;
    return isJob({ spec })
      ? !scheduleOf(spec) && accessOf(spec.annotations) === "none"
      : !stateful.has(nameOf({ spec }));
  };
  return stack.some((spec) => repositoryIn(spec) === repositoryIn(own) && isEvidence(spec));
}

export const referencesIn = (spec: ServiceSpec | undefined) => {
  const { secrets = [], configs = [] } = containerOf(spec?.task) ?? {};
  return [
    ...secrets.map(({ secretId, secretName }) => ({ kind: "secret" as const, id: secretId, name: secretName })),
    ...configs.map(({ configId, configName }) => ({ kind: "config" as const, id: configId, name: configName })),
  ];
};

/** The secrets and configs that only `spec` has. */
const addedReferences = (spec: ServiceSpec | undefined, other: ServiceSpec | undefined) =>
  referencesIn(spec).filter(({ id }) => !referencesIn(other).some((reference) => reference.id === id));

/** Says which of the image and the secrets differ. */
function riskyChanges(present: ServiceSpec, spec: ServiceSpec): string[] {
  const isSameImage = imageIdentity(containerOf(present.task)) === imageIdentity(containerOf(spec.task));
  const secrets = [...addedReferences(spec, present), ...addedReferences(present, spec)].filter(
    ({ kind }) => kind === "secret",
  );
  return [
    ...(isSameImage ? [] : [`the image ${imageOf(spec)}`]),
    ...new Set(secrets.map(({ name }) => `another secret ${name}`)),
  ];
}

/** Accepts a service's name with or without the stack's prefix. */
function resolveNames(given: readonly string[], stack: string, services: readonly Service[]): string[] {
  const names = services.map(nameOf);
  return given.map((name) => {
    const found = [`${stack}_${name}`, name].find((candidate) => names.includes(candidate));
    if (!found) throw notFound(`the stack ${stack} has no service ${name}`);
    return found;
  });
}

const isHeld = (service: Service): boolean => service.startHold !== "" || isUpdateWaiting(service);

/** What a restored service's user should know about the services that stay. */
function warningsFor(service: Service, spec: ServiceSpec, staying: readonly Service[], isStarted: boolean): string[] {
  const replaced = addedReferences(service.spec, spec).filter(({ kind }) => kind === "secret");
  const split = staying.flatMap((other) =>
    replaced
      .filter(({ id }) => hasData(other) && referencesIn(other.spec).some((reference) => reference.id === id))
      .map(({ name }) => `${nameOf(other)} keeps the present secret ${name}, and may refuse the earlier one`),
  );
  return [...split, ...(service.stopped && !isStarted ? ["it stays stopped until skein compose start"] : [])];
}

/** `later` are the releases after `target`, and `failed` the services whose latest deploy has failed. */
export function rollbackSteps(
  control: ControlApi,
  stack: string,
  target: ReleaseRecord,
  later: readonly ReleaseRecord[],
  choice: RollbackChoice,
  failed: readonly string[],
): RollbackSteps {
  const services = servicesOfStack(control, stack);
  const named = resolveNames(choice.services, stack, services);
  const excluded = resolveNames(choice.excluded, stack, services);
  const isChosen = (name: string) => !excluded.includes(name) && (named.length === 0 || named.includes(name));
  const saved = new Map((target.services ?? []).map((entry) => [nameOf({ spec: savedSpec(entry) }), entry]));
  const savedSpecs = [...saved.values()].map(savedSpec);
  const presentSpecs = services.flatMap(({ spec }) => spec ?? []);
  const jobs = jobNames(control, services, [target, ...later]);
  const missing = [...saved.keys()].filter((name) => !services.some((service) => nameOf(service) === name));
  const stateful = new Set(services.filter(hasData).map(nameOf));

  const releaseSpec = (entry: SavedService) =>
    withNetworkTargets(savedSpec(entry), (network) => control.named("network", network)?.id);
  const runs = new Map(listJobs(control).flatMap(({ name, active }) => (active ? [[name, active]] : [])));
  /** A migration of a later release that has yet to run would change the data as soon as the rollback repairs its database. */
  const isWithdrawn = (service: Service) => {
    if (!isJob(service)) return isHeld(service) && !service.stopped;
    const { state = "", number } = runs.get(nameOf(service)) ?? {};
    const isPending = ["waiting", "unschedulable", "retrying"].includes(state);
    return isPending && !scheduleOf(service.spec) && number !== saved.get(nameOf(service))?.run;
  };

  const restored: { service: Service; present: ServiceSpec; spec: ServiceSpec }[] = [];
  const cancelled: string[] = [];
  const kept: RollbackSteps["kept"][number][] = [];
  const undecided: UndecidedService[] = [];
  const problems: string[] = [];
  let isPartial = false;
  /** Whether a cron job's image is that of a service that goes back. Each build has a tag of its own. */
  const followsRestored = (present: ServiceSpec) =>
    typeof scheduleOf(present) === "object" &&
    restored.some((other) => !isJob(other.service) && repositoryIn(other.present) === repositoryIn(present));
  // The jobs come last, because they follow the services.
  for (const service of services.toSorted((first, second) => Number(isJob(first)) - Number(isJob(second)))) {
    const name = nameOf(service);
    const present = service.spec;
    const entry = saved.get(name);
    const isScheduled = scheduleOf(present) !== undefined;
    const keep = (reason: string, isRefusal = true) => {
      if (isRefusal && named.includes(name)) problems.push(`${name} cannot be rolled back: ${reason}`);
      else kept.push({ name, reason });
    };
    const leaveOut = () =>
      kept.push({ name, reason: excluded.includes(name) ? "it is excluded" : "it is not named", isLeftOut: true });
    const cannotGoBack = (obstacle: string) => {
      if (named.includes(name) || service.stopped) keep(obstacle);
      else if (isChosen(name)) undecided.push({ name, changes: [], obstacle });
      else leaveOut();
    };
    if (jobs.has(name) && !isScheduled) {
      if (!excluded.includes(name) && isWithdrawn(service)) cancelled.push(name);
      else if (runs.get(name)?.state === "running") keep(`it is running; skein job stop ${name} ends it`);
      else keep("a rollback leaves migrations and other jobs without a schedule alone");
    } else if (!entry || !present) cannotGoBack(`it is not part of release ${target.number}`);
    else if (savedSpec(entry).mode.case !== present.mode.case) cannotGoBack("its mode has changed");
    else if (isScheduled && !scheduleOf(savedSpec(entry)))
      cannotGoBack(`it had no schedule in release ${target.number}`);
    else {
      const old = releaseSpec(entry);
      const spec = withoutWaitsFor(restoredSpec(service, present, old), new Set([...jobs, ...missing]));
      const mounts = returningData(present, old);
      const isApplication = () =>
        isApplicationImage(old, savedSpecs, stateful) && isApplicationImage(present, presentSpecs, stateful);
      const goesBackUnasked = () =>
        mounts.length === 0 && (isScheduled ? followsRestored(present) : !stateful.has(name) || isApplication());
      if (isSameServiceSpec(spec, isHeld(service) ? present : withoutWaitsFor(present, jobs)))
        keep(haveSameMounts(old, present) ? UNCHANGED : "only its mounts differ, and a rollback keeps them", false);
      else if (!isChosen(name)) {
        leaveOut();
        isPartial ||= named.length > 0 && !excluded.includes(name);
      } else if (named.includes(name) || goesBackUnasked()) restored.push({ service, present, spec });
      else {
        const risks = [...riskyChanges(present, spec), ...mounts.map(({ source, target }) => `${source} at ${target}`)];
        const settings = `its earlier settings${failed.includes(name) ? ", as the present ones fail" : ""}`;
        undecided.push({ name, changes: risks.length > 0 ? risks : [settings], ...(isScheduled && { isJob: true }) });
      }
    }
  }

  const stops = later
    .flatMap(({ result, stopped }) => (result === "ready" ? [] : stopped))
    .filter(({ name }) => control.named("service", name)?.stopped && (named.length === 0 || named.includes(name)));
  const mayWrite = (job: string) => runs.has(job) && !(cancelled.includes(job) && runs.get(job)?.state === "waiting");
  for (const { name, jobs: writers } of stops) {
    for (const job of writers.filter(mayWrite))
      problems.push(
        `${job} has not ended, and writes to the data of ${name}; wait for it, or run skein job stop ${job}`,
      );
  }

  const started = [...new Set(stops.map(({ name }) => name))];
  const staying = services.filter((it) => !jobs.has(nameOf(it)) && !restored.some(({ service }) => service === it));
  const neighbours = [...staying.map(nameOf), ...missing].flatMap((name): Neighbour | [] => {
    const entry = saved.get(name);
    if (entry && isJob({ spec: savedSpec(entry) })) return [];
    return { saved: entry && releaseSpec(entry), present: control.named("service", name)?.spec };
  });
  const updates = restored.flatMap(({ service, present, spec: alone }) => {
    const spec = connectedSpec(alone, present, neighbours);
    const warnings = warningsFor(service, spec, staying, started.includes(nameOf(service)));
    if (!isSameServiceSpec(spec, alone)) warnings.push(KEEPS_CONNECTIONS);
    if (!isSameServiceSpec(spec, present)) return { service, spec, warnings };
    kept.push({ name: nameOf(service), reason: KEEPS_CONNECTIONS });
    return [];
  });
  const contents = updates.flatMap(({ service, spec }) => addedReferences(spec, service.spec));
  return {
    updates,
    kept: kept.filter(({ name, reason }) => reason !== UNCHANGED || !stops.some((stop) => stop.name === name)),
    undecided,
    problems: [...new Set(problems)],
    started,
    cancelled,
    isPartial,
    missing,
    contents: [...new Map(contents.map(({ id, kind, name }) => [id, { kind, name }])).values()],
    jobsSince: services.flatMap((service) => {
      const run = latestRunNumber(service, control.tasks());
      return run !== undefined && run !== saved.get(nameOf(service))?.run ? nameOf(service) : [];
    }),
  };
}
