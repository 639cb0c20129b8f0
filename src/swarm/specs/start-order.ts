/**
 * The label `skein.after`: the services that must be healthy or complete before a service starts or is updated. This
 * file does no I/O.
 */
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { STACK_LABEL } from "../../base/policy/identity.ts";
import { labelValue } from "../../base/labels/values.ts";

export const AFTER_LABEL = "skein.after";

export const stackOf = (spec: ServiceSpec | undefined): string => spec?.annotations?.labels[STACK_LABEL] ?? "";

/** The full names of the services that `spec` starts after. */
export const prerequisitesOf = (spec: ServiceSpec | undefined): string[] => prerequisitesIn(spec?.annotations?.labels);

export function prerequisitesIn(labels: Readonly<Record<string, string>> | undefined): string[] {
  const own = labels?.[STACK_LABEL] ?? "";
  return (labelValue(labels, AFTER_LABEL) ?? []).map(({ stack: named, name }) => {
    const stack = named ?? (name.startsWith(`${own}_`) ? "" : own);
    return stack === "" ? name : `${stack}_${name}`;
  });
}

/** The names along a cycle that `spec` would close, beginning and ending with its own. */
export function cycleThrough(
  spec: ServiceSpec,
  specNamed: (name: string) => ServiceSpec | undefined,
): string[] | undefined {
  const start = spec.annotations?.name ?? "";
  // This is a breadth-first search. The map is also its queue, because iteration visits entries that are added later.
  const paths = new Map([[start.toLowerCase(), [start]]]);
  for (const [name, path] of paths) {
    for (const next of prerequisitesOf(path.length === 1 ? spec : specNamed(name))) {
      const key = next.toLowerCase();
      if (key === start.toLowerCase()) return [...path, start];
      if (!paths.has(key)) paths.set(key, [...path, next]);
    }
  }
  return undefined;
}

export const waitingText = (what: string): string => `waiting for ${what} (${AFTER_LABEL})`;
export const hasWaitingText = (text = ""): boolean => text.includes(`(${AFTER_LABEL})`);
/** For users, who may have written `depends_on` instead of the label. The command of 0.7 needs the mark in `UpdateStatus`. */
export const withoutWaitingMark = (text: string): string => text.replaceAll(` (${AFTER_LABEL})`, "");

/** The first value of `Service.startHold`, until the orchestrator has checked the prerequisites. */
export function initialHold(spec: ServiceSpec): string {
  const names = prerequisitesOf(spec);
  return names.length === 0 ? "" : waitingText(names.join(", "));
}
