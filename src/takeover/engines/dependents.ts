/** Finds the systemd units that depend on the engine, and decides what a conversion does with each. Changes nothing. */
import { join } from "node:path";
import { packageRoot } from "../../base/installation.ts";
import { readText } from "../../base/storage/file.ts";
import { propertiesIn, type UnitProperties } from "../../daemon/unit-syntax.ts";
import type { DependentUnit } from "../journal.ts";
import { confirm, refuse, warn } from "../swarm/findings.ts";
import type { TakeoverFinding } from "../swarm/types.ts";
import type { EngineControl } from "./control.ts";
import { dockerUnits, SKEIN_UNIT } from "./discovery.ts";
import { executeProgram, systemctl } from "./processes.ts";

const engineUnits: readonly string[] = [...dockerUnits, SKEIN_UNIT];

export interface DependentFacts {
  readonly name: string;
  /** Whether systemd stops this unit when the engine stops. */
  readonly isBound: boolean;
  readonly runsThisCommand: boolean;
  readonly properties: UnitProperties;
}

export const propertiesOf = (...units: string[]): UnitProperties => propertiesIn(systemctl("show", "--", ...units));

export function readDependents(engine: EngineControl["name"]): DependentFacts[] {
  const own = engine === "Docker" ? dockerUnits : engineUnits;
  const bound = executeProgram([join(packageRoot, "bin/docker-unit-hooks"), "dependents", ...own]).split("\n");
  const loose = propertiesOf(...own)("Wants", "WantedBy", "Before").filter((name) => name.endsWith(".service"));
  const cgroups = readText("/proc/self/cgroup").split(/[/\n]/);
  return [...new Set([...bound, ...loose])]
    .filter((name) => name !== "" && !engineUnits.includes(name) && !name.endsWith(".scope"))
    .sort()
    .map((name) => ({
      name,
      isBound: bound.includes(name),
      runsThisCommand: cgroups.includes(name),
      properties: propertiesOf(name),
    }));
}

export const pullsIn = (properties: UnitProperties, units: readonly string[]): boolean =>
  properties("Requires", "Requisite", "BindsTo", "Wants").some((unit) => units.includes(unit));

function planOne({ name, isBound, properties }: DependentFacts): DependentUnit {
  const is = (property: string, ...values: readonly string[]) =>
    properties(property).some((value) => values.includes(value));
  const wasActivating = is("ActiveState", "activating");
  const isActive = is("ActiveState", "active", "reloading");
  // The engine needs a unit that is ordered before it, such as containerd or a firewall, so that unit is not stopped.
  if (is("Before", ...engineUnits))
    return { name, stops: false, isHeld: false, starts: isBound && (isActive || wasActivating), wasActivating };
  const usesDocker = properties("ExecStart").some((word) => /(^|[/=])docker(-compose)?$/.test(word));
  // A client in the foreground exits with its containers, and its unit may then remove or restart them.
  const stops = isBound || (usesDocker && (wasActivating || is("SubState", "running")));
  const startsWithEngine = is("WantedBy", ...engineUnits);
  // A hook is a unit that runs once after each start of the engine, and is inactive in between.
  const isHook = startsWithEngine && is("Type", "oneshot") && is("RemainAfterExit", "no");
  const isHeld = name.endsWith(".service") && (stops || startsWithEngine || usesDocker);
  return { name, stops, isHeld, starts: isActive || isHook || (stops && wasActivating), wasActivating };
}

/**
 * Decides which units to stop, block and restart. `earlier` is the plan of an interrupted attempt. The units that it
 * meant to restart keep their entries, because that attempt may already have stopped them. Pure.
 */
export function planDependents(
  facts: readonly DependentFacts[],
  earlier: readonly DependentUnit[] = [],
): DependentUnit[] {
  const planned = new Map(earlier.map((unit) => [unit.name, unit]));
  for (const unit of facts.filter(({ properties }) => properties("LoadState")[0] === "loaded").map(planOne)) {
    if (!planned.get(unit.name)?.starts && (unit.stops || unit.isHeld || unit.starts)) planned.set(unit.name, unit);
  }
  return [...planned.values()];
}

/** Reports the dependent units that a conversion to `target` would interrupt or break. Pure. */
export function dependentFindings(facts: readonly DependentFacts[], target: EngineControl["name"]): TakeoverFinding[] {
  return facts.flatMap((dependent) => {
    const { name, properties } = dependent;
    const { stops, starts } = planOne(dependent);
    const useService = "make it depend on docker.service instead";
    if (stops && dependent.runsThisCommand)
      return refuse(name, "it stops with the engine, and would end this command", "run the command from a login shell");
    if (target === "Docker" && pullsIn(properties, [SKEIN_UNIT]))
      return confirm(name, `it depends on ${SKEIN_UNIT}, so its next start would stop Docker`, useService);
    if (target === "Skein" && properties("BindsTo", "Requisite").includes("docker.socket"))
      return confirm(name, "it cannot run unless docker.socket is active, which it never is with Skein", useService);
    if (!stops || !starts) return [];
    if (properties("Transient")[0] === "yes")
      return confirm(name, "it stops with the engine, and systemd then forgets it", "run it again afterwards");
    const problem = "it is stopped first and started again afterwards; containers that it removes do not carry over";
    return warn(name, problem, "none is needed");
  });
}
