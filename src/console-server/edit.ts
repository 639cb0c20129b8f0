/**
 * Applies field-level edits to a spec, with compare-and-swap semantics: each edit has a path and the value that the
 * page saw there. Edits apply to the engine's current document, so fields that the page does not know are preserved.
 * Pure.
 */
import { conflict, invalid } from "../base/errors.ts";
import { isObject, valueAt, withValue } from "../base/collections/object.ts";

export interface SpecEdit {
  readonly path: readonly string[];
  /** The value that the user saw; undefined if the field was unset. */
  readonly from?: unknown;
  /** The new value; undefined deletes the field. */
  readonly to?: unknown;
}

const same = (a: unknown, b: unknown) => JSON.stringify(a ?? null) === JSON.stringify(b ?? null);

/** Returns the document with the edits applied. Throws a conflict if an edited field was changed concurrently. */
export function withEdits(document: unknown, edits: readonly SpecEdit[]): unknown {
  return edits.reduce((now: unknown, { path, from, to }) => {
    const found = valueAt(now, path);
    if (!same(found, from) && !same(found, to)) {
      const value = typeof found === "object" ? "" : ` and is now ${found ?? "not set"}`;
      throw conflict(
        `${path.at(-1)} was changed concurrently${value}; nothing was applied, so preview your change again`,
      );
    }
    return withValue(now, path, to);
  }, document);
}

const MAX_EDITS = 100;

/** Validates the edits that the page sent. */
export function parseEdits(value: unknown): SpecEdit[] {
  if (value === undefined) return [];
  if (!Array.isArray(value) || value.length > MAX_EDITS) throw invalid("expected a list of edits");
  return value.map((edit: unknown): SpecEdit => {
    const path = isObject(edit) ? edit.path : undefined;
    if (!isObject(edit) || !Array.isArray(path) || path.length === 0 || !path.every((key) => typeof key === "string")) {
      throw invalid("an edit needs the path of the field to change");
    }
    return { path, from: edit.from, to: edit.to };
  });
}

/** Refuses a new variable without a name. The managers accept it, but no container can start with it. */
export function refuseNamelessVariables(spec: unknown, before?: unknown): void {
  const variablesOf = (document: unknown): unknown[] =>
    [valueAt(document, ["TaskTemplate", "ContainerSpec", "Env"])].flat();
  const known = new Set(variablesOf(before));
  const nameless = variablesOf(spec).find(
    (entry) => typeof entry === "string" && /^(?:=|$)/.test(entry) && !known.has(entry),
  );
  if (nameless !== undefined) throw invalid(`invalid variable ${JSON.stringify(nameless)}: expected name=value`);
}
