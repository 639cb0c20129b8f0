/** Asks the managers beforehand what they would say about data when a stack's services are created or updated. */
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { invalid } from "../../base/errors.ts";
import { list, str, struct } from "../../base/go-json.ts";
import type { StackComparison } from "../types.ts";

const response = struct({ warnings: list(str), scalingWait: str });

/** Returns the warnings by service. Throws if a service would get replicas that cannot start. */
export async function checkStackData(target: EngineAddress, { services }: StackComparison) {
  const warnings = new Map<string, readonly string[]>();
  const problems: string[] = [];
  for (const { name, after: body } of services.filter(({ changed }) => changed)) {
    const found = response(await call(target, { method: "POST", path: "/skein/v1/services/warnings", body }), "");
    warnings.set(name, found.warnings);
    if (found.scalingWait) problems.push(`service ${name}: its further replicas would be ${found.scalingWait}`);
  }
  if (problems.length > 0)
    throw invalid([...problems, "Nothing was deployed. In the file, these labels go under deploy.labels"].join("\n"));
  return warnings;
}
