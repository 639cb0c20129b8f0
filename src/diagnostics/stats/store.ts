/**
 * Stores one row a minute for each service, in SQLite. The same rows are summed by the hour, so that a week is read
 * quickly. No failure leaves this file: a full disk loses the new rows, and a damaged file is replaced.
 */
import { mkdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import type { DatabaseSync, StatementSync } from "node:sqlite";
import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { addRow, cellOf, cellRules, MINUTE_MS, STATS_RETENTION_MS, type StatsRows } from "./cells.ts";

/** A format that this version would misread gets another name. */
const FILE = "stats.db";
const HOUR = 60;
const RETAINED_MINUTES = STATS_RETENTION_MS / MINUTE_MS + HOUR;
/** SQLITE_CORRUPT and SQLITE_NOTADB, and SQLITE_ERROR, which a damaged header or schema gives. */
const damageCodes = [11, 26, 1];

const fields = cellRules.map(([field]) => field);
const merges = cellRules.map(([field, rule]) =>
  rule === "sum" ? `${field} = ${field} + excluded.${field}` : `${field} = ${rule}(${field}, excluded.${field})`,
);

/**
 * The calls block the event loop, so none waits for the disk. The log's checksums protect against a power failure, except
 * during a checkpoint. The exclusive lock avoids shared memory, which would raise SIGBUS on a full disk.
 */
const schema = `
PRAGMA locking_mode = EXCLUSIVE;
PRAGMA synchronous = OFF;
PRAGMA journal_mode = WAL;
PRAGMA cache_size = -512;
PRAGMA temp_store = MEMORY;
CREATE TABLE IF NOT EXISTS services (id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE, stack TEXT NOT NULL);
CREATE TABLE IF NOT EXISTS cells (
  minutes INTEGER, at INTEGER, service INTEGER, ${fields.map((field) => `${field} INTEGER`).join(", ")},
  PRIMARY KEY (minutes, at, service)
) WITHOUT ROWID;`;

const queries = {
  name: `INSERT INTO services (name, stack) VALUES (?, ?)
    ON CONFLICT (name) DO UPDATE SET stack = iif(excluded.stack = '', stack, excluded.stack) RETURNING id`,
  add: `INSERT INTO cells (minutes, at, service, ${fields.join(", ")}) VALUES (?, ?, ?, ${fields.map(() => "?").join(", ")})
    ON CONFLICT DO UPDATE SET ${merges.join(", ")}`,
  // Each write removes only one period, so that a clock that is briefly ahead erases little.
  expire: `DELETE FROM cells WHERE minutes = :minutes
    AND at = (SELECT min(at) FROM cells WHERE minutes = :minutes) AND at < :now - ${RETAINED_MINUTES}`,
  forget: `DELETE FROM services WHERE id NOT IN (SELECT service FROM cells WHERE minutes = ${HOUR})`,
  read: `SELECT name, stack, ${cellRules.map(([field, rule]) => `${rule}(${field})`).join(", ")}
    FROM cells CROSS JOIN services ON id = service
    WHERE minutes = :minutes AND at >= :from AND at < :to
      AND (:name = '' OR :name IN (name, stack) OR instr(name, :name || '_') = 1 OR instr(name, '/') = 1)
    GROUP BY service`,
};

type Run = (query: keyof typeof queries) => StatementSync;

export class StatsStore implements Disposable {
  readonly #dir: string;
  readonly #log: Logger;
  #open: { readonly database: DatabaseSync; readonly statements: Map<string, StatementSync> } | undefined;
  /** The hour of the last write. */
  #hour: number | undefined;
  /** Why the last write failed, or a read since then. */
  problem: string | undefined;

  constructor(dir: string, log: Logger) {
    this.#dir = dir;
    this.#log = log;
  }

  /** Adds to the rows of a minute, which is counted from the epoch. */
  add(minute: number, rows: StatsRows): void {
    this.#use("store", (query, database) => {
      database.exec("BEGIN");
      const hour = minute - (minute % HOUR);
      for (const [name, { stack, cell }] of rows) {
        const id = Number(query("name").get(name, stack)?.id);
        const values = fields.map((field) => Math.round(cell[field]));
        query("add").run(1, minute, id, ...values);
        query("add").run(HOUR, hour, id, ...values);
      }
      query("expire").run({ minutes: 1, now: minute });
      if (this.#hour !== hour) {
        this.#hour = hour;
        query("expire").run({ minutes: HOUR, now: minute });
        query("forget").run();
      }
      database.exec("COMMIT");
      this.problem = undefined;
    });
  }

  /** Sums the rows from one minute up to another, of the services that may belong to `name`. */
  read(from: number, to: number, name: string): StatsRows {
    const firstHour = Math.min(to, Math.ceil(from / HOUR) * HOUR);
    const lastHour = Math.max(firstHour, to - (to % HOUR));
    const parts = [
      { minutes: 1, from, to: firstHour },
      { minutes: HOUR, from: firstHour, to: lastHour },
      { minutes: 1, from: lastHour, to },
    ];
    const rows: StatsRows = new Map();
    this.#use("read", (query) => {
      for (const part of parts.filter((range) => range.from < range.to)) {
        for (const found of query("read").all({ ...part, name })) {
          const [service, stack, ...values] = Object.values(found);
          const cell = cellOf((_, index) => Math.max(0, Number(values[index]) || 0));
          addRow(rows, String(service), { stack: String(stack), cell });
        }
      }
    });
    return rows;
  }

  #use(verb: string, work: (query: Run, database: DatabaseSync) => void): void {
    try {
      const { database, statements } = this.#open ?? this.#connect();
      work((query) => statements.getOrInsertComputed(query, () => database.prepare(queries[query])), database);
    } catch (error) {
      const isDamaged =
        error instanceof Error && "errcode" in error && damageCodes.includes(Number(error.errcode) & 255);
      const problem = `failed to ${verb} its rows`;
      if (!this.problem || isDamaged) {
        const consequence = isDamaged ? "the damaged file is replaced" : "skein top will show a gap";
        this.#log.warn(`failed to ${verb} the statistics of services; ${consequence}`, { error: messageOf(error) });
      }
      this.problem = `it ${problem}: ${messageOf(error)}`;
      // Closing also rolls back.
      this[Symbol.dispose]();
      if (isDamaged) this.#removeFiles();
    }
  }

  #connect() {
    mkdirSync(this.#dir, { recursive: true, mode: 0o700 });
    // Loaded here, because a host outside a swarm does not need its memory.
    const database = new (process.getBuiltinModule("node:sqlite").DatabaseSync)(join(this.#dir, FILE));
    this.#open = { database, statements: new Map() };
    database.exec(schema);
    return this.#open;
  }

  #removeFiles(): void {
    try {
      for (const suffix of ["-wal", ""]) rmSync(join(this.#dir, FILE + suffix), { force: true });
    } catch (error) {
      this.problem = `it failed to remove a damaged file: ${messageOf(error)}`;
    }
  }

  [Symbol.dispose](): void {
    this.#open?.database.close();
    this.#open = undefined;
  }
}
