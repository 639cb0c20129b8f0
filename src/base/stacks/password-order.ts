/**
 * Orders a deploy's writes so that no path of a domain is open on the way. A service with domains of its own may rely on
 * a sibling's password label for its path. This module is pure.
 */
import { dict, str, struct } from "../go-json.ts";
import { domainsOf, PASSWORD_LABEL } from "../net/https-labels.ts";
import type { Recording } from "./recorder.ts";
import type { RunningStack } from "./running.ts";

const labelsIn = (spec: unknown) => struct({ Labels: dict(str) })(spec, "").Labels;

/** Puts the specs with a password first. */
export const passwordsFirst = <Spec>(specs: readonly Spec[], labelsOf: (spec: Spec) => object | undefined): Spec[] =>
  specs.toSorted(
    (a, b) => Number(PASSWORD_LABEL in (labelsOf(b) ?? {})) - Number(PASSWORD_LABEL in (labelsOf(a) ?? {})),
  );

/** Divides the removed services. Those whose password protects another service's path go after all other writes. */
export function removalOrder(
  running: RunningStack,
  recording: Recording,
  removed: readonly string[],
): { first: string[]; last: string[] } {
  const specs = [...running.services.map(({ Spec }) => Spec), ...recording.services.map(({ spec }) => spec)];
  const relying = specs.map(labelsIn).flatMap((labels) => (PASSWORD_LABEL in labels ? [] : domainsOf(labels)));
  const protectsOthers = (name: string) => {
    const labels = labelsIn(running.services.find(({ Spec }) => Spec.Name === name)?.Spec ?? {});
    return PASSWORD_LABEL in labels && domainsOf(labels).some((domain) => relying.includes(domain));
  };
  return { first: removed.filter((name) => !protectsOthers(name)), last: removed.filter(protectsOthers) };
}
