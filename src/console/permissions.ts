/**
 * Determines the role that a change requires from its effect on the spec, not from the route. Planning and applying use
 * the same function. Pure.
 */
import { isDeepStrictEqual } from "node:util";
import { withValue } from "./edit.ts";
import type { Role } from "./roles.ts";

export type Kind = "services" | "nodes";

/** Fields that affect only scale, restarts and availability, not what runs. */
export const operationalFields: Readonly<Record<Kind, readonly (readonly string[])[]>> = {
  services: [
    ["Mode", "Replicated", "Replicas"],
    ["TaskTemplate", "ForceUpdate"],
  ],
  nodes: [["Availability"]],
};

/** Returns the role needed to change a spec. `before` is undefined for a new object. */
export function roleForSpec(kind: Kind, before: unknown, after: unknown): Role {
  const rest = (spec: unknown) => operationalFields[kind].reduce((now, path) => withValue(now, path, undefined), spec);
  return before !== undefined && isDeepStrictEqual(rest(before), rest(after)) ? "operate" : "own";
}

/** Fields whose values are safe to record in events, because they hold no secrets. */
const safeFields = [
  ...operationalFields.services,
  ...operationalFields.nodes,
  ["Role"],
  ["TaskTemplate", "ContainerSpec", "Image"],
].map((path) => path.join("."));

interface Edit {
  readonly path: readonly string[];
  readonly from?: unknown;
  readonly to?: unknown;
}

/** Describes a change for the audit event: the changed paths, with values for the safe fields. */
export function describeChange(edits: readonly Edit[]): string {
  const text = (value: unknown) => String(value ?? "nothing");
  return edits
    .map(({ from, path, to }) => {
      const name = path.join(".");
      // For any other path, including parents and children of the safe fields, record only the path.
      return safeFields.includes(name) && typeof to !== "object" ? `${name} ${text(from)} → ${text(to)}` : name;
    })
    .join(", ")
    .slice(0, 1_000);
}
