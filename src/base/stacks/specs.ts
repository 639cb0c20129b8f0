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

const fileOf = (reference: unknown) => String(valueAt(reference, ["File", "Name"]));

/**
 * The lists whose order means nothing, with their sort keys. `stack deploy` sends two references to one secret in random
 * order, and orders variables and ports differently from `service update`. Of two variables of one name, the last counts.
 */
const unorderedLists: readonly (readonly [string[], (item: unknown) => string])[] = [
  [[...containerPath, "Secrets"], fileOf],
  [[...containerPath, "Configs"], fileOf],
  [[...containerPath, "Env"], (entry) => String(entry).split("=", 1).join()],
  [["EndpointSpec", "Ports"], (port) => String(valueAt(port, ["PublishedPort"]) ?? 0).padStart(5, "0")],
];

/** Normalizes a spec for comparison. It drops the image label, and sorts the unordered lists. */
export function comparableSpec(spec: unknown): unknown {
  let result = withValue(spec, ["Labels", IMAGE_LABEL], undefined);
  for (const [path, keyOf] of unorderedLists) {
    const items = listAt(spec, ...path).toSorted((a, b) => Number(keyOf(a) > keyOf(b)) - Number(keyOf(a) < keyOf(b)));
    if (items.length > 0) result = withValue(result, path, items);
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
