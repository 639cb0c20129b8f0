/** The world outside the swarm. It decides whether a version works, and it changes while the swarm runs. */
import type { TaskSpec } from "#proto/docker/swarmkit/specs_pb.js";
import type { SimCluster } from "../cluster/cluster.ts";
import type { Program, SimContainer } from "../fakes/machine.ts";
import type { Breakage, OutsideChange } from "./types.ts";
import { NEVER_LISTENS, fullName, type ProgramName, programs } from "./workload.ts";

/** What decides how a process behaves. */
interface Process {
  readonly service: string;
  readonly release: string | undefined;
  readonly program: string | undefined;
  readonly hasHealthCheck: boolean;
  readonly host: string;
}

const broken: Record<Breakage, Partial<Program>> = {
  exits: { exit: { atMs: 1_000, code: 1 } },
  "exits with 0": { exit: { atMs: 1_000, code: 0 } },
  "is never healthy": programs["never healthy"](),
};

/** The status of a process that had been working. */
const INTERRUPTED = 2;

const containerSpecOf = (spec: TaskSpec | undefined) =>
  spec?.runtime.case === "container" ? spec.runtime.value : undefined;

const processOf = ({ request: { name, config }, host }: SimContainer): Process => ({
  service: name.split(".")[0] ?? "",
  release: config.Env[0],
  program: config.Cmd?.[0],
  hasHealthCheck: Boolean(config.Healthcheck),
  host,
});

const lasts = ({ exit, failsAt, health }: Partial<Program>, hasHealthCheck: boolean): boolean =>
  !exit && !failsAt && (!hasHealthCheck || health?.result === "healthy");

export class Outside {
  /** The end of the latest outage. */
  changesUntil = 0;
  /** By service and release. */
  readonly #releases = new Map<string, Breakage | "works">();
  /** By service, or by service and host. */
  readonly #downUntil = new Map<string, number>();
  /** A process keeps the behaviour that it had at its start, until a change interrupts it. */
  readonly #started = new WeakMap<SimContainer, Partial<Program>>();
  readonly #cluster: () => SimCluster;

  constructor(cluster: () => SimCluster) {
    this.#cluster = cluster;
  }

  #breakageOf({ service, release, host, hasHealthCheck }: Process): Breakage | undefined {
    const isDown = (key: string) => (this.#downUntil.get(key) ?? 0) > this.#cluster().now;
    if (isDown(service) || isDown(`${service} ${host}`)) return "exits";
    const fate = this.#releases.get(`${service} ${release}`);
    if (fate === "is never healthy" && !hasHealthCheck) return "exits";
    return fate === "works" ? undefined : fate;
  }

  #behaviourOf(process: Process): Partial<Program> {
    const breakage = this.#breakageOf(process);
    const isRepaired = this.#releases.get(`${process.service} ${process.release}`) === "works";
    const own: Partial<Program> = programs[isRepaired ? "server" : (process.program as ProgramName)](process.host);
    return breakage && !own.failsAt ? broken[breakage] : own;
  }

  programOf(container: SimContainer): Program {
    if (container.startedAt === undefined) this.#started.set(container, this.#behaviourOf(processOf(container)));
    const { config } = container.request;
    return {
      startMs: 150,
      stopMs: config.StopTimeout ? 3_600_000 : 800,
      serves: config.Cmd?.[1] as Program["serves"],
      ...this.#started.get(container),
      ...(config.Env.includes(NEVER_LISTENS) && { listensAtMs: Infinity }),
    };
  }

  /** Whether the container is running, and will keep running. */
  keepsRunning(container: SimContainer | undefined): boolean {
    return container?.status === "running" && lasts(this.programOf(container), processOf(container).hasHealthCheck);
  }

  /** Whether a process of this spec would keep running if it started now, on any host. */
  worksEverywhere(service: string, spec: TaskSpec | undefined): boolean {
    const { env = [], args = [], healthcheck } = containerSpecOf(spec) ?? {};
    const process = { service, release: env[0], program: args[0], hasHealthCheck: healthcheck !== undefined };
    return this.#cluster().hosts.every(({ name }) =>
      lasts(this.#behaviourOf({ ...process, host: name }), process.hasHealthCheck),
    );
  }

  apply(change: OutsideChange): void {
    const { view, now, hosts } = this.#cluster();
    const name = fullName(change.service);
    const service = view.byName("service", name);
    if (!service || service.jobStatus) return;
    const keyOf = (spec: TaskSpec | undefined) => `${name} ${containerSpecOf(spec)?.env[0]}`;
    const current = keyOf(service.spec?.task);
    if (change.outside === "the new version starts to work") this.#releases.set(current, "works");
    else if (change.outside === "the old versions stop working") {
      const known = [service.previousSpec?.task, ...view.tasksOfService(service.id).map(({ spec }) => spec)];
      for (const key of known.map(keyOf)) if (key !== current) this.#releases.set(key, change.how ?? "exits");
    } else {
      const until = now + (change.seconds ?? Infinity) * 1000;
      this.#downUntil.set("host" in change ? `${name} ${change.host}` : name, until);
      if (Number.isFinite(until)) this.changesUntil = Math.max(this.changesUntil, until);
    }
    for (const { machine } of hosts) {
      for (const container of machine.running) {
        const process = processOf(container);

        const breakage = process.service === name && this.#breakageOf(process);
        if (!breakage) continue;
        this.#started.set(container, broken[breakage]);
        if (breakage === "is never healthy") machine.setHealth(container, "unhealthy");
        else machine.exit(container, breakage === "exits" ? INTERRUPTED : 0);
      }
    }
  }
}
