/** Compares and edits service specs in the Engine API's JSON. Pure. */
import { createHash } from "node:crypto";
import { isObject, valueAt, withValue } from "../collections/object.ts";

/** The image as the file spelled it. Only the CLI reads this label, and it changes no task. */
export const IMAGE_LABEL = "com.docker.stack.image";
const containerPath = ["TaskTemplate", "ContainerSpec"];

export const listAt = (value: unknown, ...path: string[]): readonly unknown[] => {
  const found = valueAt(value, path);
  return Array.isArray(found) ? found : [];
};

/** The paths of the settings that differ. An absent setting equals an empty one. */
export function differingPaths(a: unknown, b: unknown, path: readonly string[] = []): string[] {
  const isNested = (value: unknown): value is Record<string, unknown> => isObject(value) || Array.isArray(value);
  if (!isNested(a) && !isNested(b))
    return (a ?? undefined) === (b ?? undefined) || (!a && !b && path.at(-2) !== "Labels") ? [] : [path.join(".")];
  const left = isNested(a) ? a : {};
  const right = isNested(b) ? b : {};
  const keys = new Set([...Object.keys(left), ...Object.keys(right)]);
  return [...keys].flatMap((key) => differingPaths(left[key], right[key], [...path, key]));
}

/**
 * Normalizes a spec for comparison. It drops the image label, and sorts the secrets and configs, because the CLI sends
 * two references to the same one in random order.
 */
export function comparableSpec(spec: unknown): unknown {
  const fileOf = (reference: unknown) => String(valueAt(reference, ["File", "Name"]));
  let result = withValue(spec, ["Labels", IMAGE_LABEL], undefined);
  for (const key of ["Secrets", "Configs"]) {
    const references = listAt(spec, ...containerPath, key).toSorted((a, b) => fileOf(a).localeCompare(fileOf(b)));
    if (references.length > 0) result = withValue(result, [...containerPath, key], references);
  }
  return result;
}

export function withForcedUpdate(spec: unknown): unknown {
  const force = ["TaskTemplate", "ForceUpdate"];
  return withValue(spec, force, Number(valueAt(spec, force) ?? 0) + 1);
}

/** Replaces the placeholders among the IDs of a spec's secrets and configs. */
export const withContentIds = (spec: unknown, ids: ReadonlyMap<string, string>): unknown =>
  JSON.parse(JSON.stringify(spec ?? null), (key, value) =>
    key === "SecretID" || key === "ConfigID" ? (ids.get(value) ?? value) : value,
  );

const withSortedKeys = (_key: string, value: unknown) =>
  isObject(value) ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1))) : value;

export const fingerprintOf = (value: unknown): string =>
  createHash("sha256").update(JSON.stringify(value, withSortedKeys)).digest("hex");
