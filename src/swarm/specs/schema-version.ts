/**
 * The store's schema version: the number of migrations that it has completed. Each node announces the highest version
 * that it knows among its plugins, which a leader of any release stores as they are. This module is pure.
 */
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import type { Reader } from "../store/memory.ts";

/** The names of `manager/deciding/migrations/list.ts`, in its order. The list imports the loops' code, so they cannot import it. */
export const migrationNames = ["slot-records", "volumes", "databases", "slots"] as const;
export type MigrationName = (typeof migrationNames)[number];

export const SCHEMA_VERSION: number = migrationNames.length;
export const schemaPlugin = { type: "Schema", name: String(SCHEMA_VERSION) };

export const schemaVersionAfter = (name: MigrationName): number => migrationNames.indexOf(name) + 1;

export const storedSchemaVersion = (view: Reader): number => view.all("cluster")[0]?.schemaVersion ?? 0;

/** The answer can turn true between a loop's plan and its write, so a write in the old form asks in its transaction. */
export const isMigrated = (view: Reader, name: MigrationName): boolean =>
  storedSchemaVersion(view) >= schemaVersionAfter(name);

/** 0 for Docker, and for a node that has not connected yet. */
export const knownSchemaVersion = ({ description }: Node): number =>
  Number(description?.engine?.plugins.find(({ type }) => type === schemaPlugin.type)?.name) || 0;

/** Only the store's members count. Any other node must join them before it can lead, and is checked then. */
const members = (nodes: readonly Node[]): Node[] => nodes.filter(({ managerStatus }) => managerStatus);

/** The managers that must be upgraded or removed before the store can be migrated to `version`. */
export const managersBelowSchema = (nodes: readonly Node[], version = SCHEMA_VERSION): Node[] =>
  members(nodes).filter((node) => knownSchemaVersion(node) < version);

/**
 * Whether slot records go to the backend. A leader of 0.7 would skip them when it rotates the data key, and so leave
 * them unreadable. Until no such manager is left, each leader keeps them in its memory.
 */
export const storesSlots = (view: Reader): boolean =>
  isMigrated(view, "slots") || managersBelowSchema(view.all("node"), schemaVersionAfter("slots")).length === 0;

/**
 * Says why a node that knows the schema up to `known` cannot become a manager. A migration that all managers know may
 * have begun to write, so it counts like a completed one.
 */
export function schemaObstacle(known: number, view: Reader): string | undefined {
  const begun = Math.min(SCHEMA_VERSION, ...members(view.all("node")).map(knownSchemaVersion));
  const needed = Math.max(storedSchemaVersion(view), begun);
  if (known >= needed) return undefined;
  return `the swarm's store has schema version ${needed}, and the node's version of Skein reads only up to ${known}`;
}

/** Says why this manager must not use the store. */
export function newerSchemaRefusal(view: Reader): string | undefined {
  const stored = storedSchemaVersion(view);
  if (stored <= SCHEMA_VERSION) return undefined;
  return (
    `the swarm's store has schema version ${stored}, and this version of Skein reads only up to ${SCHEMA_VERSION}; ` +
    "upgrade Skein on this node"
  );
}
