/**
 * Runs each migration once all managers know it. Its only state is the store, so the next leader continues an
 * interrupted one, and a restored or imported store is migrated like any other.
 */
import type { Logger } from "../../../../base/log.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import { managersBelowSchema, storedSchemaVersion } from "../../../specs/schema-version.ts";
import { TooLarge } from "../../../store/backend.ts";
import type { Reader } from "../../../store/memory.ts";
import type { ObjectStore } from "../../../store/store.ts";
import type { Transaction } from "../../../store/transaction.ts";
import { ReconcileLoop } from "../../common/loop.ts";
import { migrations } from "./list.ts";
import type { Migration, MigrationWrite } from "./types.ts";
import { staleSlots, inferredSlots } from "./slots.ts";

const WRITES_PER_TRANSACTION = 500;

function dueMigration(view: Reader, list: readonly Migration[]): Migration | undefined {
  const version = storedSchemaVersion(view);
  const next = list[version];
  return next?.precedesLoops || managersBelowSchema(view.all("node"), version + 1).length === 0 ? next : undefined;
}

function apply(tx: Transaction, write: MigrationWrite): void {
  if ("remove" in write) tx.remove(write.kind, write.remove);
  else if (tx.get(write.kind, write.put.id)) tx.update(write.kind, write.put);
  else tx.create(write.kind, write.put);
}

/** Applies up to `limit` writes. If they were the last, it raises the version and returns the migration. */
function advance(tx: Transaction, list: readonly Migration[], limit: number): Migration | undefined {
  const migration = dueMigration(tx, list);
  if (!migration) return undefined;
  const writes = [...Iterator.from(migration.remaining(tx)).take(limit + 1)];
  for (const write of writes.slice(0, limit)) apply(tx, write);
  const [cluster] = tx.all("cluster");
  if (writes.length > limit || !cluster) return undefined;
  tx.update("cluster", { ...cluster, schemaVersion: cluster.schemaVersion + 1 });
  return migration;
}

/** Returns a function that makes one transaction. It halves their size while they are too large. */
function stepper(store: ObjectStore, list: readonly Migration[]): () => Promise<Migration | undefined> {
  let limit = WRITES_PER_TRANSACTION;
  return () =>
    store
      .update((tx) => advance(tx, list, limit))
      .catch((error) => {
        if (!(error instanceof TooLarge) || limit === 1) throw error;
        limit >>= 1;
        return undefined;
      });
}

/** Call before the loops and the control API start. See `Migration.precedesLoops` and `writesEarly`. */
export async function migrateBeforeTerm(store: ObjectStore, wall: number): Promise<void> {
  const next = () => (store.view.all("cluster").length > 0 ? migrations[storedSchemaVersion(store.view)] : undefined);
  const step = stepper(store, migrations);
  while (next()?.precedesLoops) await step();
  const waiting = next();
  if (waiting?.writesEarly) await store.batch([...waiting.remaining(store.view)], apply);
  await store.batch([...staleSlots(store.view)], apply);
  await store.batch([...inferredSlots(store.view, wall)], apply);
}

export function startMigrator(store: ObjectStore, clock: Clock, log: Logger, list = migrations): { close(): void } {
  const step = stepper(store, list);
  const markIfDue = () => {
    if (dueMigration(store.view, list)) loop.mark();
  };
  const loop = new ReconcileLoop({
    name: "migration of the swarm's store",
    clock,
    log,
    debounceMs: 0,
    async work() {
      const completed = await step();
      if (completed) {
        log.info("migrated the swarm's store", {
          version: list.indexOf(completed) + 1,
          migration: completed.description,
        });
      }
      markIfDue();
    },
  });
  const stopWatching = store.onCommit((changes) => {
    if (changes.some(({ kind }) => kind === "node")) markIfDue();
  });
  markIfDue();
  return {
    close() {
      stopWatching();
      loop.close();
    },
  };
}
