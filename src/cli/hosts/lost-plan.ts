/** Decides what happens to the data of a lost host, and in which order its services start. This file does no I/O. */
import { shellWord } from "../../base/quoting.ts";
import type { NamedJobView } from "../../swarm/manager/deciding/jobs/types.ts";
import type { StatefulSlotList, StatefulSlotView } from "../../swarm/volumes/slot-views.ts";
import { storageName } from "../../swarm/volumes/storage.ts";
import type { ProjectMember } from "../compose/members.ts";
import { groupsBySource } from "../deploy/translate/volume-groups.ts";
import { table } from "../show/table.ts";
import { constraintNaming, type ListedService } from "./services.ts";

export interface LostFacts {
  readonly host: { readonly id: string; readonly name: string };
  /** A new host has the lost one's name, and so meets the constraints that use it. */
  readonly hasNamesake: boolean;
  readonly slots: readonly StatefulSlotView[];
  readonly leftoverPins?: StatefulSlotList["leftoverPins"] | undefined;
  readonly services: readonly ListedService[];
  /** The volumes and host paths that the user gives up. */
  readonly empty: readonly string[];
}

export interface LostVolume {
  readonly source: string;
  readonly isPath: boolean;
  readonly isHeld: boolean;
  readonly slots: readonly StatefulSlotView[];
  /** The jobs that could replace it. */
  readonly jobs: readonly string[];
  /** With `restore`, the only job runs. */
  readonly step: "restore" | "empty" | "wait";
  /** Why no job can restore it unasked. */
  readonly obstacle: string;
  /** A node that has its data too. */
  readonly copyOn: string | undefined;
}

/** The volumes that must be on one node, because slots share them. */
export interface LostGroup {
  readonly volumes: readonly LostVolume[];
  readonly slots: readonly StatefulSlotView[];
  readonly stack: string;
  /** Whether its volumes may be held for a restore. That also ends the pins of its host paths. */
  readonly isRestorable: boolean;
}

const unique = <T>(values: readonly T[]): T[] => [...new Set(values)];
const servicesOf = (slots: readonly StatefulSlotView[]) => unique(slots.map(({ service }) => service));
const isOnLostHost = ({ node, pin }: StatefulSlotView["volumes"][number], { host }: LostFacts) =>
  node?.id === host.id && (pin === "pinned" || pin === "held");

const tieOf = (service: ListedService, { host, hasNamesake }: LostFacts) =>
  constraintNaming(service, hasNamesake ? { id: host.id } : host);
export const tiedServices = (facts: LostFacts) => facts.services.filter((service) => tieOf(service, facts));

/** A restore replaces every pinned volume that its job writes, and must not take a working one back to a backup. */
function obstacleTo(jobs: readonly ListedService[], lost: readonly string[], facts: LostFacts): string {
  const [job, second] = jobs;
  if (!job) return "no job restores it";
  if (second) return "several jobs could restore it";
  if (tieOf(job, facts)) return `a constraint ties ${job.name} to ${facts.host.name}`;
  if (job.snapshot)
    return `${job.name} is set to the snapshot ${job.snapshot}. For the latest, first run \`docker service update --detach --no-resolve-image --env-rm SNAPSHOT ${job.name}\``;
  const pinned = facts.slots.flatMap(({ volumes }) =>
    volumes.flatMap(({ source, pin }) => (pin === "pinned" ? source : [])),
  );
  const intact = job.writtenVolumes.find((source) => pinned.includes(source) && !lost.includes(source));
  return intact ? `${job.name} would also replace ${intact}, which is not lost` : "";
}

export function lostGroups(facts: LostFacts): LostGroup[] {
  const uses = facts.slots.flatMap((slot) =>
    slot.volumes.flatMap((volume) => (isOnLostHost(volume, facts) ? { slot, volume } : [])),
  );
  const bySource = Map.groupBy(uses, ({ volume }) => volume.source);
  const volumes = [...bySource].map(([source, own]) => {
    const jobs = facts.services.filter((job) => job.access === "replace" && job.writtenVolumes.includes(source));
    return {
      source,
      isPath: own.some(({ volume }) => volume.kind === "bind"),
      isHeld: own.every(({ volume }) => volume.pin === "held"),
      slots: own.map(({ slot }) => slot),
      jobs: jobs.map(({ name }) => name),
      obstacle: obstacleTo(jobs, [...bySource.keys()], facts),
      copyOn: own.flatMap(({ volume }) => volume.otherCopies).find(({ superseded }) => !superseded)?.node,
    };
  });
  const tied = tiedServices(facts).map(({ name }) => name);
  const isNamed = ({ source }: { source: string }) => facts.empty.includes(source);
  return groupsBySource(volumes, ({ slots }) => slots.map(({ name }) => name)).map((group) => {
    const slots = unique(group.flatMap((volume) => volume.slots));
    const isRestorable =
      !slots.some(({ service }) => tied.includes(service)) &&
      group.every((volume) => isNamed(volume) || !(volume.isPath || volume.copyOn));
    const isRestored = (volume: (typeof group)[number]) => isRestorable && !isNamed(volume) && !volume.obstacle;
    // A release gives up all that is left of a group.
    const isComplete = group.every((volume) => isNamed(volume) || isRestored(volume));
    return {
      slots,
      isRestorable,
      stack: facts.services.find(({ name }) => name === slots[0]?.service)?.stack ?? "",
      volumes: group.map((volume) => ({
        ...volume,
        step: isRestored(volume) ? "restore" : isComplete ? "empty" : "wait",
      })),
    };
  });
}

export const restoreJobsOf = ({ volumes }: LostGroup): string[] =>
  unique(volumes.flatMap(({ step, jobs }) => (step === "restore" ? jobs : [])));

/** The services that get all their data back, or start without it. */
export function returningServices(groups: readonly LostGroup[], facts: LostFacts): string[] {
  const waiting = groups.filter(({ volumes }) => volumes.some(({ step }) => step === "wait"));
  const staying = [
    ...waiting.flatMap(({ slots }) => servicesOf(slots)),
    ...tiedServices(facts).map(({ name }) => name),
  ];
  return servicesOf(groups.flatMap(({ slots }) => slots)).filter((name) => !staying.includes(name));
}

function allPrerequisites(service: ListedService, services: readonly ListedService[]): string[] {
  const found = new Set(service.after);
  for (const name of found)
    for (const next of services.find((other) => other.name === name)?.after ?? []) found.add(next);
  return [...found];
}

/**
 * The services to start and to wait for: `first`, and those that follow them, such as a migration that is newer than the
 * backup. Those that are `unavailable`, or that follow such a one, are left out.
 */
export function startSequence(
  first: readonly string[],
  unavailable: readonly string[],
  services: readonly ListedService[],
): ProjectMember[] {
  const chosen = services
    .filter(({ access, schedule, isOneOff }) => access === "none" && schedule === "" && !isOneOff)
    .map((service) => ({ name: service.name, after: allPrerequisites(service, services) }))
    .filter(({ name, after }) => [name, ...after].some((own) => first.includes(own)))
    .filter(({ name, after }) => ![name, ...after].some((own) => unavailable.includes(own)))
    .sort((a, b) => a.after.length - b.after.length || a.name.localeCompare(b.name));
  return chosen.map(({ name, after }) => ({
    key: name,
    name,
    dependencies: after.map((key) => ({ key, condition: "service_healthy", restart: false })),
  }));
}

/** Lists what was on the host, and when the scheduled jobs of its stacks last succeeded. */
export function lostDataText(
  facts: LostFacts,
  jobs: readonly NamedJobView[],
  timeText: (at: number) => string,
): string {
  const groups = lostGroups(facts);
  const pinned = groups.flatMap(({ volumes }) => volumes);
  const stepTexts = { restore: "restore its last backup", empty: "start EMPTY", wait: "none: its services stay down" };
  const rows = pinned.map(({ source, slots, jobs, step }) => {
    return [source, servicesOf(slots).join(", "), jobs.join(", ") || "none", stepTexts[step]];
  });
  const isListed = (source: string) => pinned.some((volume) => volume.source === source);
  for (const { service, volumes } of facts.slots)
    for (const { source, node, pin, kind } of volumes)
      if (node?.id === facts.host.id && pin === "none" && kind !== "network")
        rows.push([source, service, "none", "none: it is not pinned"]);
  for (const { name, hostPaths } of tiedServices(facts))
    for (const path of hostPaths)
      if (!isListed(path) && !rows.some(([source, user]) => source === path && user === name))
        rows.push([path, name, "none", "none: a constraint names the host"]);
  const leftovers = facts.leftoverPins?.filter(({ source, nodeId }) => nodeId === facts.host.id && !isListed(source));
  for (const [source, pins] of Map.groupBy(leftovers ?? [], ({ source }) => source)) {
    const names = unique(pins.map(({ service }) => service)).join(", ");
    rows.push([source, `${names} (removed)`, "none", "none: the next deploy waits for it. Repeat this command then"]);
  }
  if (rows.length === 0) return `No service has a volume or a host path on ${facts.host.name}.\n`;

  const affected = facts.services.filter(({ name }) => rows.some(([, users = ""]) => users.split(", ").includes(name)));
  const scheduled = jobs.filter(({ name, schedule }) => {
    const stack = facts.services.find((service) => service.name === name)?.stack;
    return !["", "manual"].includes(schedule) && affected.some((service) => service.stack === stack);
  });
  const successes = scheduled.map(({ name, succeededAt }) => [name, succeededAt ? timeText(succeededAt) : "never"]);
  const jobText = table(["SCHEDULED JOB", "LAST SUCCESS"], successes) || "Their stacks have no scheduled job.\n";
  const data = table([`DATA ON ${facts.host.name}`, "SERVICES", "RESTORE JOB", "STEP"], rows);
  const obstacles = pinned.flatMap(({ source, step, jobs, obstacle }) =>
    step === "wait" && jobs.length > 0 && obstacle ? `${source} is not restored: ${obstacle}.\n` : [],
  );
  return `${data}${obstacles.join("")}\n${jobText}Whatever was written after the last backup is lost.\n`;
}

function groupAdvice({ volumes, slots, isRestorable }: LostGroup, facts: LostFacts, repeat: string): string[] {
  const subject = `${servicesOf(slots).join(", ")} stays down`;
  const cloned = volumes.find(({ copyOn }) => copyOn);
  if (cloned)
    return [
      `${cloned.copyOn} has a copy of ${cloned.source}, so no backup was restored. Unless ${cloned.slots[0]?.name} starts there by itself, run:`,
      `    skein service repin ${cloned.slots[0]?.name} ${shellWord(cloned.copyOn ?? "")}`,
    ];
  const withEmpty = (given: readonly LostVolume[]) =>
    `    ${repeat}${given.map(({ source }) => ` --empty ${shellWord(source)}`).join("")}`;
  const jobless = volumes.filter(({ obstacle, source }) => obstacle || facts.empty.includes(source));
  const failed = volumes.filter(({ step }) => step === "restore");
  const lines: string[] = [];
  if (failed.length > 0)
    lines.push(
      `${subject}: ${failed.map(({ source }) => storageName(source)).join(" and ")} was not restored. Fix the cause, and run:`,
      withEmpty(volumes.filter(({ source }) => facts.empty.includes(source))),
    );
  const unnamed = jobless.filter(({ source }) => !facts.empty.includes(source));
  for (const { source, obstacle, jobs } of unnamed) {
    lines.push(`${subject} without ${storageName(source)}: ${obstacle}.`);
    if (isRestorable && jobs.length > 0)
      lines.push("To restore it, run:", `    ${jobs.map((job) => `skein job run ${job}`).join("    # or: ")}`);
  }
  if (unnamed.length > 0) lines.push("To start without that data, run:", withEmpty(jobless));
  return lines;
}

/** Says what still waits for the lost host, and gives the command for each. */
export function remainingAdvice(facts: LostFacts): string[] {
  const repeat = `skein hosts remove ${shellWord(facts.host.name)} --lost`;
  const groups = lostGroups(facts);
  const ties = tiedServices(facts).flatMap((service) => {
    const hasData = groups.some(({ volumes }) =>
      volumes.some(({ slots, jobs }) => jobs.includes(service.name) || servicesOf(slots).includes(service.name)),
    );
    const edit = service.isCompose
      ? "Choose another node in its Compose file, with a constraint or the label skein.compose.node, and put its paths there. Or, until the next deploy, run:"
      : "Correct its stack file, and run:";
    return [
      `A constraint ties ${service.name} to ${facts.host.name}. ${edit}`,
      `    docker service update --detach --constraint-rm ${shellWord(tieOf(service, facts) ?? "")} ${service.name}`,
      ...(hasData ? [`    ${repeat}`] : []),
    ];
  });
  return [...ties, ...groups.flatMap((group) => groupAdvice(group, facts, repeat))];
}
