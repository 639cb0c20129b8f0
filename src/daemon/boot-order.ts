/**
 * Makes the daemon wait for the units that precede docker.service. That unit follows skeind.service, so systemd itself would start
 * containers before a disk that is ordered before Docker. systemd is asked at each start, because any unit can add such an order.
 *
 * systemd cannot give one unit the dependencies of another, and a generator cannot see what other generators make of
 * /etc/fstab.
 */
import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import { SkeinError } from "../base/errors.ts";
import { packageRoot } from "../base/installation.ts";
import { sleep, systemClock } from "../base/time/clock.ts";
import { providesDockerUnits, runsAsSkeinUnit } from "./docker-units.ts";
import { DOCKER_UNIT, systemdJobsIn, planStart, type UnitGraph } from "./start-plan.ts";
import { propertiesIn } from "./unit-syntax.ts";

const POLL_INTERVAL_MS = 250;

const run = promisify(execFile);
const systemctl = async (...args: string[]): Promise<string> =>
  (await run("systemctl", args, { maxBuffer: Number.POSITIVE_INFINITY })).stdout;

const hasContainers = (): Promise<boolean> =>
  run(join(packageRoot, "bin/docker-unit-hooks"), ["has-containers"]).then(
    () => true,
    () => false,
  );

async function readGraph(jobs: UnitGraph["jobs"]): Promise<UnitGraph> {
  const required = propertiesIn(await systemctl("show", DOCKER_UNIT))("Requires", "Requisite", "BindsTo");
  const shown = await systemctl("show", "--", ...new Set([DOCKER_UNIT, ...required, ...jobs.keys()]));
  const units = shown.split("\n\n").map(propertiesIn);
  return { jobs, units: new Map(units.map((properties) => [properties("Id").join(), properties])) };
}

/**
 * Resolves when systemd would have started Docker, or with the required units that have kept it from doing so. `report` is called
 * whenever the awaited units change. A daemon that has containers to manage never waits.
 */
export async function awaitDockerDependencies(report: (text: string) => void): Promise<readonly string[]> {
  if (!runsAsSkeinUnit() || !providesDockerUnits() || (await hasContainers())) return [];
  let lastListing: string | undefined;
  let lastReport: string | undefined;
  for (; ; await sleep(systemClock, POLL_INTERVAL_MS)) {
    const listing = await systemctl("list-jobs", "--no-legend", "--plain", "--full");
    if (listing === lastListing) continue;
    lastListing = listing;
    const plan = planStart(await readGraph(systemdJobsIn(listing)));
    if (plan.action === "start") return [];
    if (plan.action === "refuse") return plan.units;
    const text = `waiting for the units that precede ${DOCKER_UNIT}: ${plan.units.join(", ")}`;
    if (plan.units.length > 0 && text !== lastReport) report(text);
    lastReport = text;
  }
}

export const unmetDependencies = (units: readonly string[]): SkeinError =>
  new SkeinError(
    "unavailable",
    `${DOCKER_UNIT} requires ${units.join(", ")}, which did not start; no container was started`,
    {
      hint: "fix the cause or remove the requirement, then run: systemctl start docker",
    },
  );
