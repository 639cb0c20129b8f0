/** The part of `skein hosts remove --lost` that brings back the services whose data was on the host. */
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { invalid, messageOf } from "../../base/errors.ts";
import { listReleases } from "../../base/stacks/running.ts";
import { systemClock } from "../../base/time/clock.ts";
import { ago } from "../../base/time/duration.ts";
import type { JobList, JobProgress } from "../../swarm/manager/deciding/jobs/types.ts";
import { hasWaitingText, withoutWaitingMark } from "../../swarm/specs/start-order.ts";
import type { StatefulSlotList } from "../../swarm/volumes/slot-views.ts";
import { serviceControl } from "../compose/service-control.ts";
import { startAndWait } from "../compose/transitions.ts";
import { follow, print } from "../follow.ts";
import { requestRelease } from "../service-release.ts";
import { TaskOutput } from "../task-output.ts";
import {
  type LostFacts,
  type LostGroup,
  lostDataText,
  lostGroups,
  remainingAdvice,
  restoreJobsOf,
  returningServices,
  startSequence,
  tiedServices,
} from "./lost-plan.ts";
import { listSwarmServices } from "./services.ts";
import { type ExistingSwarm, PENDING_STARTS, setSwarmLabel } from "./swarm.ts";

const JOBS = "/skein/v1/jobs";
/** A job without a limit of its own would retry a failing restore forever. */
const MAX_ATTEMPTS = 3;

export const listSlots = async (manager: EngineAddress) =>
  ((await call(manager, { path: "/skein/v1/slots" })) as StatefulSlotList).slots;
const readJobs = async (manager: EngineAddress) => ((await call(manager, { path: JOBS })) as JobList).jobs;

const timeText = (at: number) =>
  `${new Date(at).toISOString().slice(0, 16).replace("T", " ")} UTC, ${ago(Math.max(0, Date.now() - at))} ago`;

/** Each step reads the swarm again, so that none acts on data that has been restored since the plan. */
export class LostHost {
  readonly #manager: EngineAddress;
  readonly #given: Pick<LostFacts, "host" | "hasNamesake" | "empty">;
  readonly #timeoutMs: number;
  /** The services that this run or an interrupted one has stopped. */
  #stopped: readonly string[];

  constructor(swarm: ExistingSwarm, host: LostFacts["host"], empty: readonly string[], timeoutMs: number) {
    const hasNamesake = swarm.nodes.some(({ id, name }) => id !== host.id && name === host.name);
    this.#manager = swarm.manager;
    this.#given = { host, hasNamesake, empty };
    this.#timeoutMs = timeoutMs;
    this.#stopped = swarm.pendingStarts;
  }

  async #read(): Promise<LostFacts> {
    const list = await call(this.#manager, { path: "/skein/v1/slots?leftoverPins=true" });
    const { slots, leftoverPins } = list as StatefulSlotList;
    return { ...this.#given, slots, leftoverPins, services: await listSwarmServices(this.#manager) };
  }

  /** Returns the list of the data, and the steps. */
  async plan(): Promise<{ text: string; steps: string[] }> {
    const facts = await this.#read();
    // A name need not be on the host: an interrupted run may have released it.
    const known = facts.slots.flatMap(({ volumes }) => volumes.map(({ source }) => source));
    const groups = lostGroups(facts);
    const volumes = groups.flatMap((group) => group.volumes);
    const unknown = facts.empty.find((name) => !known.includes(name));
    if (unknown !== undefined)
      throw invalid(
        `--empty needs a volume or a host path, not '${unknown}'; ${facts.host.name} has ${volumes.map(({ source }) => source).join(", ") || "none"}`,
      );
    const emptied = volumes.flatMap(({ source, step }) => (step === "empty" ? source : []));
    const started = await this.#sequence([...this.#stopped, ...(await this.#toStop(facts))], facts, []);
    const steps = [
      ...groups.flatMap(restoreJobsOf).map((job) => `run ${job}`),
      ...(emptied.length > 0 ? [`give up ${emptied.join(", ")}`] : []),
      ...(started.length > 0 ? [`start ${started.map(({ name }) => name).join(", ")}`] : []),
    ];
    return { text: lostDataText(facts, await readJobs(this.#manager), timeText), steps };
  }

  /** A service that the user has stopped stays so, and one that has replicas on other hosts keeps running. */
  async #toStop(facts: LostFacts): Promise<string[]> {
    const names: string[] = [];
    for (const name of returningServices(lostGroups(facts), facts)) {
      if (facts.services.some((service) => service.name === name && service.isJob)) continue;
      const { stopped, tasks } = await serviceControl(this.#manager, {}).read(name);
      if (!stopped && tasks.every(({ nodeDown }) => nodeDown)) names.push(name);
    }
    return names;
  }

  /** `waiting` are the services that lack their data. */
  async #sequence(first: readonly string[], facts: LostFacts, waiting: readonly string[]) {
    const unavailable = [...waiting, ...tiedServices(facts).map(({ name }) => name)];
    const candidates = startSequence(first, unavailable, facts.services);
    const needed = new Set(candidates.flatMap(({ key, dependencies }) => [key, ...dependencies.map(({ key }) => key)]));
    const services = facts.services.filter(({ name }) => needed.has(name));
    for (const { name } of services)
      if (!this.#stopped.includes(name) && (await serviceControl(this.#manager, {}).read(name)).stopped)
        unavailable.push(name);
    // The migration of a release that was rolled back must not run again.
    const withdrawn: string[] = [];
    for (const stack of new Set(services.flatMap(({ stack }) => stack || [])))
      withdrawn.push(...(await listReleases(this.#manager, stack)).withdrawnJobs);
    return startSequence(first, unavailable, facts.services).filter(({ name }) => !withdrawn.includes(name));
  }

  /** Returns what has failed. The services are stopped meanwhile, so that none runs with only a part of its stack's data. */
  async recover(): Promise<string[]> {
    const control = { ...serviceControl(this.#manager, {}), say: print };
    const facts = await this.#read();
    const toStop = await this.#toStop(facts);
    const exists = (name: string) => facts.services.some((service) => service.name === name);
    this.#stopped = [...new Set([...this.#stopped, ...toStop])].filter(exists);
    if (toStop.length > 0) await setSwarmLabel(this.#manager, PENDING_STARTS, this.#stopped.join(","));
    for (const name of toStop) await control.change(name, "stop");

    const failures: string[] = [];
    const fail = (error: unknown) => failures.push(messageOf(error));
    const stopped = facts.services.filter(({ name }) => this.#stopped.includes(name));
    const groups = lostGroups(facts);
    for (const stack of new Set([...groups, ...stopped].map(({ stack }) => stack))) {
      for (const group of groups.filter((group) => group.stack === stack)) await this.#refill(group).catch(fail);
      const now = await this.#read();
      const waiting = lostGroups(now).flatMap(({ slots }) => slots.map(({ service }) => service));
      const own = stopped.flatMap((service) => (service.stack === stack ? service.name : []));
      await startAndWait(control, await this.#sequence(own, now, waiting), "start").catch(fail);
    }
    // The others wait for their data again. Stopped, they would cause no alert.
    for (const name of this.#stopped) if ((await control.read(name)).stopped) await control.change(name, "start");
    await setSwarmLabel(this.#manager, PENDING_STARTS, undefined);
    return failures;
  }

  async #refill({ volumes }: LostGroup): Promise<void> {
    const remaining = async () =>
      lostGroups(await this.#read()).filter((group) =>
        group.volumes.some(({ source }) => volumes.some((planned) => planned.source === source)),
      );
    const slotsOf = (group: LostGroup) => group.slots.map(({ service, slot }) => ({ service, slot }));
    for (const group of await remaining()) {
      const awaitsJob = group.volumes.some(({ jobs, step, isHeld }) => jobs.length > 0 && step !== "empty" && !isHeld);
      if (group.isRestorable && awaitsJob) await requestRelease(this.#manager, slotsOf(group), true, false);
      for (const job of restoreJobsOf(group)) await this.#restore(job);
    }
    for (const group of await remaining()) {
      if (!group.volumes.every(({ step }) => step === "empty")) continue;
      await requestRelease(this.#manager, slotsOf(group), false, false);
      print(`Gave up ${group.volumes.map(({ source }) => source).join(", ")}.`);
    }
  }

  /** Follows the job's active run if there is one, as after an interruption. */
  async #restore(job: string): Promise<void> {
    const manager = this.#manager;
    const path = `${JOBS}/${encodeURIComponent(job)}`;
    const { active } = (await readJobs(manager)).find(({ name }) => name === job) ?? {};
    const { number } = active ?? ((await call(manager, { method: "POST", path: `${path}/run` })) as JobProgress);
    const output = new TaskOutput(manager, process);
    let unblockedAt = systemClock.steady();
    let obstacle: string | undefined;
    const ended = await follow<JobProgress>(
      manager,
      `${path}/runs/${number}`,
      {},
      ({ state, reason, tasks, finished }) => {
        output.follow(tasks);
        if (state !== "unschedulable" && !hasWaitingText(reason)) unblockedAt = systemClock.steady();
        const isLate = this.#timeoutMs > 0 && systemClock.steady() - unblockedAt > this.#timeoutMs;
        if (!finished && state !== "stopping" && (isLate || (state === "retrying" && tasks.length > MAX_ATTEMPTS))) {
          obstacle = reason;
          // The next poll repeats a request that fails.
          call(manager, { method: "POST", path: `${path}/stop` }).catch(() => {});
        }
        return [["state", `${job}: ${state}${reason && ` (${withoutWaitingMark(reason)})`}`]];
      },
    ).finally(() => output.finish());
    if (ended.state !== "succeeded")
      throw invalid(`${job} has failed: ${withoutWaitingMark(obstacle ?? ended.reason)}`);
  }

  async advice(): Promise<string[]> {
    return remainingAdvice(await this.#read());
  }
}
