/**
 * Stops the units that depend on the engine, and starts them again. In between, a drop-in keeps them from starting: an
 * engine's start, a timer or a reboot would otherwise run an application while its volumes are with the other engine.
 */
import { rmdirSync, rmSync } from "node:fs";
import { dirname } from "node:path";
import { writeFileAtomic } from "../../base/storage/file.ts";
import { providesDockerUnits } from "../../daemon/docker-units.ts";
import { flush, isEmpty } from "../host/files.ts";
import type { DependentUnit } from "../journal.ts";
import type { TakeoverOutput } from "../output.ts";
import { rejection } from "../swarm/findings.ts";
import type { EngineControl } from "./control.ts";
import { propertiesOf, pullsIn } from "./dependents.ts";
import { dockerUnits, SKEIN_UNIT, unitProperty } from "./discovery.ts";
import { systemctl } from "./processes.ts";

const UNITS = "/etc/systemd/system";
const HOLD = `# skein takeover removes this file when it has finished, or has been undone.
[Unit]
ConditionPathExists=!/
`;

const holdsOf = (units: readonly DependentUnit[]): string[] =>
  units.filter(({ isHeld }) => isHeld).map(({ name }) => `${UNITS}/${name}.d/zzzz-skein-takeover.conf`);
const isDown = (name: string): boolean => /^(inactive|failed)$/.test(unitProperty(name, "ActiveState"));

export function stopDependents(units: readonly DependentUnit[], out: TakeoverOutput): void {
  for (const path of holdsOf(units)) writeFileAtomic(path, HOLD, 0o644);
  systemctl("daemon-reload");
  const running = units.filter(({ name, stops }) => stops && !isDown(name)).map(({ name }) => name);
  for (const name of running) out.say(`  ${name}`);
  if (running.length > 0) systemctl("stop", "--", ...running);
}

/** A unit that fails to start is reported, and does not stop the others. */
export function startDependents(
  units: readonly DependentUnit[],
  engine: EngineControl["name"],
  out: TakeoverOutput,
): void {
  const report = (name: string) => out.problem(`failed to start ${name}; see journalctl -u ${name}`);
  const standsIn = engine === "Skein" && providesDockerUnits();
  if (standsIn && rejection(() => systemctl("start", "docker.service"))) report("docker.service");
  const release = (some: readonly DependentUnit[]) => {
    for (const path of holdsOf(some)) {
      rmSync(path, { force: true });
      if (isEmpty(dirname(path))) rmdirSync(dirname(path));
    }
    systemctl("daemon-reload");
  };
  const wanted = units.filter(({ name, starts }) => starts && isDown(name));
  // Starting a unit also starts what docker.service wants, so the wanted units that the user had stopped keep their
  // drop-ins until the others have started.
  const isStopped = ({ name, starts }: DependentUnit) =>
    !starts && propertiesOf(name)("WantedBy").includes("docker.service");
  const last = units.filter(isStopped);
  release(units.filter((unit) => !last.includes(unit)));
  // A requirement on the other engine's units would start that engine, or fail on its mask.
  const others = engine === "Docker" ? [SKEIN_UNIT] : standsIn ? [] : dockerUnits;
  const mode = wanted.some(({ name }) => pullsIn(propertiesOf(name), others)) ? "ignore-requirements" : "replace";
  for (const { name, wasActivating } of inStartOrder(wanted)) {
    out.say(`  ${name}`);
    const flags = [`--job-mode=${mode}`, ...(wasActivating ? ["--no-block"] : [])];
    if (rejection(() => systemctl("start", ...flags, "--", name))) report(name);
  }
  if (last.length > 0) release(last);
  flush(UNITS);
}

/** Sorts units by their `After` settings. They are started one by one, and systemd orders only concurrent jobs. */
function inStartOrder(units: readonly DependentUnit[]): DependentUnit[] {
  const seen = new Set<DependentUnit>();
  const visit = (unit: DependentUnit): DependentUnit[] => {
    if (seen.has(unit)) return [];
    seen.add(unit);
    const earlier = propertiesOf(unit.name)("After");
    return [...units.filter(({ name }) => earlier.includes(name)).flatMap(visit), unit];
  };
  return units.flatMap(visit);
}
