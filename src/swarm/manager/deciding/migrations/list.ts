/**
 * The migrations of the swarm's store, oldest first. A store of schema version N has completed the first N, so a
 * released entry is never moved or removed. Append a new one here, and its name to `specs/schema-version.ts`.
 */
import { missingWriters } from "./databases.ts";
import { missingSlotRecords } from "./slot-records.ts";
import type { Migration } from "./types.ts";
import { missingPinRecords } from "./volumes.ts";
import { unstoredSlots } from "./slots.ts";

export const migrations: readonly Migration[] = [
  {
    name: "slot-records",
    description: "store each service's rollout and each slot's restart attempts",
    precedesLoops: true,
    remaining: missingSlotRecords,
  },
  {
    name: "volumes",
    description: "pin the services that write to volumes, and list their writers",
    precedesLoops: true,
    remaining: missingPinRecords,
  },
  {
    name: "databases",
    description: "record the writers of databases in their pins, and drop the lists of admitted writers",
    writesEarly: true,
    remaining: missingWriters,
  },
  {
    name: "slots",
    description: "store each slot's last task and its turn in an update",
    remaining: unstoredSlots,
  },
];
