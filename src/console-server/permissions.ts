/**
 * Determines the role that a change requires from the fields that it names. The current spec plays no part, so a
 * refusal reveals nothing about it. Planning and applying use the same function. Pure.
 */
import { isDeepStrictEqual } from "node:util";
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

/** Returns the role needed for these edits. A restart and a rollback have no edits, and need only `operate`. */
export function roleForEdits(kind: Kind, edits: readonly Edit[]): Role {
  const isOperational = ({ path }: Edit) => operationalFields[kind].some((field) => isDeepStrictEqual(field, path));
  return edits.every(isOperational) ? "operate" : "admin";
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
