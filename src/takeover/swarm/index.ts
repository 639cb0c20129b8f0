/** The swarm's part of a takeover. `types.ts` describes each operation. */
import { checkReturn } from "./check-return.ts";
import { checkTakeover } from "./check-takeover.ts";
import { dockerMembership } from "./docker/node-files.ts";
import { exportSwarm } from "./export.ts";
import { discardImport, importSwarm } from "./import.ts";
import { skeinMembership } from "./skein-node.ts";
import type { SwarmTakeover } from "./types.ts";

export const swarmTakeover: SwarmTakeover = {
  dockerMembership,
  skeinMembership,
  checkTakeover,
  importSwarm,
  discardImport,
  checkReturn,
  exportSwarm,
};
