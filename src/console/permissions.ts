/**
 * What a change takes of who asks for it, by what comes of it and not by which way it came: one function for what is edited,
 * planned and applied. Pure.
 */
import { isDeepStrictEqual } from "node:util";
import { withValue } from "./edit.ts";
import type { Role } from "./roles.ts";

export type Kind = "services" | "nodes";

/** Places that say how many and whether, and nothing of what runs. */
export const numbers: Readonly<Record<Kind, readonly (readonly string[])[]>> = {
  services: [
    ["Mode", "Replicated", "Replicas"],
    ["TaskTemplate", "ForceUpdate"],
  ],
  nodes: [["Availability"]],
};

/** `before` undefined: it is new. */
export function roleForSpec(kind: Kind, before: unknown, after: unknown): Role {
  const rest = (spec: unknown) => numbers[kind].reduce((now, path) => withValue(now, path, undefined), spec);
  return before !== undefined && isDeepStrictEqual(rest(before), rest(after)) ? "operate" : "own";
}

/** Values that are told with a change, since nobody hides anything in them. */
const told = [...numbers.services, ...numbers.nodes, ["Role"], ["TaskTemplate", "ContainerSpec", "Image"]].map((path) =>
  path.join("."),
);

interface Edit {
  readonly path: readonly string[];
  readonly from?: unknown;
  readonly to?: unknown;
}

/** What was changed, for the events: places, and their values where those are plain. */
export function describeChange(edits: readonly Edit[]): string {
  const text = (value: unknown) => String(value ?? "nothing");
  return edits
    .map(({ from, path, to }) => {
      const name = path.join(".");
      // Below one of them, or above: the place alone.
      return told.includes(name) && typeof to !== "object" ? `${name} ${text(from)} → ${text(to)}` : name;
    })
    .join(", ")
    .slice(0, 1_000);
}
