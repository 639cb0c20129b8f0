/**
 * Structured logging: one `key=value` line per event. Callers must not log secrets. A task's error may be logged,
 * because the container's output is removed from it here.
 */
import { printableLine } from "./quoting.ts";
import { withoutTaskContent } from "./redaction/container-output.ts";

export type Level = "debug" | "info" | "warn" | "error";
const rank: Record<Level, number> = { debug: 0, info: 1, warn: 2, error: 3 };
export type Fields = Record<string, unknown>;

export interface Logger {
  debug(message: string, fields?: Fields): void;
  info(message: string, fields?: Fields): void;
  warn(message: string, fields?: Fields): void;
  error(message: string, fields?: Fields): void;
  /** Returns a logger that adds these fields to every line. */
  with(fields: Fields): Logger;
}

function text(value: unknown): string {
  const raw = withoutTaskContent(
    value instanceof Error ? value.message : typeof value === "object" ? JSON.stringify(value) : String(value),
  );
  return /^[\w.:/@+-]+$/.test(raw) ? raw : JSON.stringify(raw);
}

/**
 * Creates a logger that passes each line, without a newline, to `write`. If `level` is a function, it is evaluated for
 * each line.
 */
export function createLogger(
  write: (line: string, level: Level) => void,
  level: Level | (() => Level) = "info",
  bound: Fields = {},
): Logger {
  const emit = (at: Level, message: string, fields?: Fields) => {
    if (rank[at] < rank[typeof level === "function" ? level() : level]) return;
    let line = `time=${new Date().toISOString()} level=${at} msg=${JSON.stringify(withoutTaskContent(message))}`;
    for (const [key, value] of Object.entries({ ...bound, ...fields })) {
      if (value !== undefined) line += ` ${key}=${text(value)}`;
    }
    write(printableLine(line), at);
  };
  return {
    debug: (message, fields) => emit("debug", message, fields),
    info: (message, fields) => emit("info", message, fields),
    warn: (message, fields) => emit("warn", message, fields),
    error: (message, fields) => emit("error", message, fields),
    with: (fields) => createLogger(write, level, { ...bound, ...fields }),
  };
}

/** Drops everything; for tests and pure cores. */
export const nullLogger: Logger = createLogger(() => {}, "error");
