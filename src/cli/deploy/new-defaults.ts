/** Decides which deployed services may take the defaults that they lack, without restarting anything for that. */
import { differingPaths } from "../../base/stacks/specs.ts";
import type { NamedVerdict } from "../../diagnostics/rows/types.ts";
import type { DeployPlan } from "./plan.ts";

/** Changes that replace either all of a service's tasks or none. A new placement may replace only some. */
const affectsAllTasks = /^(?:TaskTemplate\.(?!Placement)|EndpointSpec)/;

/** Returns the deployed services whose tasks the plan replaces anyway, or that have failed and serve nothing. */
export function servicesReplacedAnyway({ comparison }: DeployPlan, verdicts: readonly NamedVerdict[]): Set<string> {
  const replaced = comparison.services.filter(({ before, after, plan }) => {
    const paths = before ? differingPaths(before, after).filter((path) => affectsAllTasks.test(path)) : [];
    if (!plan || (plan.counts["is replaced"] ?? 0) > 0) return paths.length > 0;
    return paths.some((path) => path.startsWith("TaskTemplate.ContainerSpec."));
  });
  const down = verdicts.filter(({ state, serving }) => state === "failed" && serving.length === 0);
  return new Set([...replaced, ...down].map(({ name }) => name));
}
