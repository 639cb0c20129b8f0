/**
 * Changes of a spec as the page asks for them: each names the one place it touches and what it saw there. The engine's own
 * document is edited, so what the page knows nothing of stays as it is. Pure.
 */
import { conflict, invalid } from "../base/errors.ts";
import { isObject } from "../base/collections/object.ts";

export interface SpecEdit {
  readonly path: readonly string[];
  /** What was there when somebody decided; undefined: nothing. */
  readonly from?: unknown;
  /** Undefined: it goes. */
  readonly to?: unknown;
}

const same = (a: unknown, b: unknown) => JSON.stringify(a ?? null) === JSON.stringify(b ?? null);

export function valueAt(document: unknown, path: readonly string[]): unknown {
  let value = document;
  for (const key of path) value = isObject(value) && Object.hasOwn(value, key) ? value[key] : undefined;
  return value;
}

export function withValue(document: unknown, [key, ...rest]: readonly string[], to: unknown): unknown {
  if (key === undefined) return to;
  const known = isObject(document) ? document : {};
  const entries = Object.entries(known).filter(([name]) => name !== key);
  const value = withValue(Object.hasOwn(known, key) ? known[key] : undefined, rest, to);
  return Object.fromEntries(value === undefined ? entries : [...entries, [key, value]]);
}

/** The document with the edits in it. Refused where somebody else changed the same place meanwhile. */
export function edited(document: unknown, edits: readonly SpecEdit[]): unknown {
  return edits.reduce((now: unknown, { path, from, to }) => {
    const found = valueAt(now, path);
    if (!same(found, from) && !same(found, to)) {
      throw conflict(
        `somebody changed ${path.join(".")} meanwhile: it is ${JSON.stringify(found ?? null)} now. Look again.`,
      );
    }
    return withValue(now, path, to);
  }, document);
}

const MAX_EDITS = 100;

/** What came from the page. */
export function parseEdits(value: unknown): SpecEdit[] {
  if (value === undefined) return [];
  if (!Array.isArray(value) || value.length > MAX_EDITS) throw invalid("expected a list of edits");
  return value.map((edit: unknown): SpecEdit => {
    const path = isObject(edit) ? edit.path : undefined;
    if (!isObject(edit) || !Array.isArray(path) || path.length === 0 || !path.every((key) => typeof key === "string")) {
      throw invalid("an edit needs the path of what it changes");
    }
    return { path, from: edit.from, to: edit.to };
  });
}
