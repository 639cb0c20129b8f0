/**
 * Installs and removes the systemd units with which Skein provides docker.service. The packages use the same script.
 */
import { join } from "node:path";
import { packageRoot } from "../../base/installation.ts";
import { readText } from "../../base/storage/file.ts";
import { assignmentsIn } from "../../daemon/unit-syntax.ts";
import { refuse } from "../swarm/findings.ts";
import type { TakeoverFinding } from "../swarm/types.ts";
import { SKEIN_UNIT, unitProperty } from "./discovery.ts";
import { executeProgram } from "./processes.ts";

const script = join(packageRoot, "bin/docker-units");

export const installDockerUnits = (): void => void executeProgram([script, "install"]);
/** Docker's own units are masked afterwards. */
export const removeDockerUnits = (): void => void executeProgram([script, "remove"]);

/** Refuses an old copy of skeind.service that declares a conflict with Docker's units, which no drop-in can remove. */
export function outdatedUnit(): TakeoverFinding[] {
  const path = unitProperty(SKEIN_UNIT, "FragmentPath");
  const conflicts = [...assignmentsIn(readText(path))].some(
    ({ key, value }) => key === "Conflicts" && /(^|\s)docker\.(service|socket)/.test(value),
  );
  const remedy = "install this version's skeind.service and skeind.service.d";
  return conflicts ? [refuse(path, "it conflicts with docker.service, which Skein would provide", remedy)] : [];
}
