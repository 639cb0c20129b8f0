/** Gives Skein's systemd unit what an administrator has added to Docker's. */
import { basename, dirname } from "node:path";
import { readFileIfAny, writeFileAtomic } from "../../base/storage/file.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { assignmentsIn, unquoted } from "../../daemon/unit-syntax.ts";
import { confirm, warn } from "../swarm/findings.ts";
import type { TakeoverFinding } from "../swarm/types.ts";
import { dockerUnits, SKEIN_UNIT, unitProperty } from "./discovery.ts";
import { executeProgram } from "./processes.ts";

export const DROP_IN = `/etc/systemd/system/${SKEIN_UNIT}.d/from-docker.conf`;

/** The dependency properties to copy. They are queried from systemd, since other units and /etc/fstab add to them. */
const dependencies = ["After", "Before", "Requires", "Requisite", "Wants", "BindsTo", "PartOf", "RequiresMountsFor"];
/** Whether a dependency needs no copy, because it is part of an engine or systemd adds it to every service. */
const isImplied = (unit: string): boolean =>
  /^(docker\.(socket|service)|containerd\.service|skeind\.service|.*\.slice|-\.mount|systemd-journald\.socket|multi-user\.target)$/.test(
    unit,
  );

const isCarried = (key: string): boolean =>
  /^(Condition|Assert|Limit|Memory|CPU|IO|Allowed|Startup)|^(WantsMountsFor|TasksMax|Nice|OOMScoreAdjust|Slice)$/.test(
    key,
  );
/**
 * Whether a unit setting is handled elsewhere and needs no finding. The command line is converted with the daemon's
 * settings, ExecStartPost still runs, and Skein's unit has its own values for the other keys listed here.
 */
const isCovered = (key: string): boolean =>
  dependencies.includes(key) ||
  /^(Description|Documentation|ExecStart|ExecStartPost|ExecReload|Type|Restart|RestartSec|StartLimit.*|Timeout.*|KillMode|Delegate|WantedBy)$/.test(
    key,
  );
const setsOnlyProxies = (value: string): boolean =>
  (value.match(/"[^"]*"|'[^']*'|\S+/g) ?? []).every((word) => /^["']?(https?|no)_proxy=/i.test(word));

export interface UnitFacts {
  /** Returns the value of a dependency property of docker.service; `skein` does the same for skeind.service. */
  readonly docker: (property: string) => readonly string[];
  readonly skein: (property: string) => readonly string[];
  /** The administrator's files for Docker's units, in systemd's order. */
  readonly files: readonly { readonly path: string; readonly text: string }[];
}

export function readUnitFacts(): UnitFacts {
  const wordsOf = (unit: string) => (property: string) => unitProperty(unit, property).split(" ").filter(Boolean);
  const paths = dockerUnits.flatMap((unit) => [
    ...wordsOf(unit)("FragmentPath").filter((path) => !/^(\/usr)?\/lib\//.test(path)),
    // Skip the drop-ins for all services, because they already apply to Skein's unit.
    ...wordsOf(unit)("DropInPaths").filter((path) => basename(dirname(path)) === `${unit}.d`),
  ]);
  const files = paths.map((path) => ({ path, text: readFileIfAny(path) ?? "" }));
  return { docker: wordsOf("docker.service"), skein: wordsOf(SKEIN_UNIT), files };
}

/** Returns the text of `DROP_IN`, or "" if none is needed, and a finding for each setting that stays behind. Pure. */
export function planUnit({ docker, skein, files }: UnitFacts): { text: string; findings: TakeoverFinding[] } {
  const lines: Record<string, string[]> = { Unit: [], Service: [] };
  const findings: TakeoverFinding[] = [];
  for (const property of dependencies) {
    // A unit that docker.service starts after itself needs no copy, because docker.service continues to start it.
    const isFollower = (name: string) => /^(Wants|Requires)$/.test(property) && docker("Before").includes(name);
    const added = docker(property).filter(
      (name) => !isImplied(name) && !isFollower(name) && !skein(property).includes(name),
    );
    const words = property === "RequiresMountsFor" ? added : added.map(unquoted).sort();
    if (words.length > 0) lines.Unit?.push(`${property}=${words.join(" ")}`);
  }
  for (const { path, text } of files) {
    const isSocket = path.includes("docker.socket");
    for (const { section, key, value } of assignmentsIn(text)) {
      if (isCovered(key) || (key === "Environment" && setsOnlyProxies(value))) continue;
      if (!isSocket && isCarried(key) && lines[section]) lines[section].push(`${key}=${value}`);
      else if (value !== "") {
        // Losing a pre-start command needs consent, because it may mount or unlock the disk that containers write to.
        const make = /^Exec(Condition|StartPre)$/.test(key) ? confirm : warn;
        const remedy = isSocket
          ? "set hosts and group in Skein's settings"
          : `if it is still needed: systemctl edit ${SKEIN_UNIT}`;
        findings.push(make(path, `its setting ${key} does not apply to Skein`, remedy));
      }
    }
  }
  const sections = Object.entries(lines).flatMap(([name, own]) => (own.length > 0 ? [`[${name}]`, ...own] : []));
  const heading = "# Written by skein takeover from the settings of docker.service. skein takeover back removes it.";
  return { text: sections.length > 0 ? `${[heading, ...sections].join("\n")}\n` : "", findings };
}

export function applyDropIn(text: string): void {
  if (text === "") return;
  writeFileAtomic(DROP_IN, text, 0o644);
  executeProgram(["systemctl", "daemon-reload"]);
}

/** Removes the drop-in unless the user has edited it. */
export function revertDropIn(text: string): void {
  if (text === "" || readFileIfAny(DROP_IN) !== text) return;
  removeTree(DROP_IN);
  executeProgram(["systemctl", "daemon-reload"]);
}
