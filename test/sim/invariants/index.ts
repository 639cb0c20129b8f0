/** Every invariant that is checked throughout a run, by name. `convergence.ts` is checked at its end. */
import * as checks from "./checks.ts";
import * as clients from "./clients.ts";
import * as data from "./data.ts";
import * as databases from "./databases.ts";
import * as encryption from "./encryption.ts";
import * as failover from "./failover.ts";
import * as health from "./health.ts";
import { pinnedSlotsKeepTheirHostNames } from "./host-names.ts";
import * as images from "./images.ts";
import * as nodes from "./nodes.ts";
import type { Invariant } from "./observer.ts";
import * as pins from "./pins.ts";
import * as placement from "./placement.ts";
import * as releases from "./releases.ts";
import * as reports from "./reports.ts";
import * as restarts from "./restarts.ts";
import * as batch from "./rules/batch.ts";
import * as keptVersions from "./rules/kept-versions.ts";
import * as rollbackTarget from "./rules/rollback-target.ts";
import * as trial from "./rules/trial.ts";
import * as scaling from "./scaling.ts";
import * as serviceStop from "./service-stop.ts";
import * as stackNames from "./stack-names.ts";
import * as starts from "./starts.ts";
import * as stops from "./stops.ts";
import * as updateChecks from "./update-checks.ts";
import * as updates from "./updates.ts";
import * as volumes from "./volumes.ts";
import * as waits from "./waits.ts";
import * as writes from "./writes.ts";

export const invariants: Record<string, Invariant> = {
  ...batch,
  ...checks,
  ...clients,
  ...data,
  ...databases,
  ...encryption,
  ...failover,
  ...health,
  pinnedSlotsKeepTheirHostNames,
  ...images,
  ...keptVersions,
  ...nodes,
  ...pins,
  ...placement,
  ...releases,
  ...reports,
  ...restarts,
  ...rollbackTarget,
  ...scaling,
  ...serviceStop,
  ...stackNames,
  ...starts,
  ...stops,
  ...trial,
  ...updateChecks,
  ...updates,
  ...volumes,
  ...waits,
  ...writes,
};
