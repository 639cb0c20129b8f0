/** Gets the warnings about data that the managers would otherwise give only when a service is created or updated. */
import { call, type EngineAddress, EngineRefusal } from "../../base/engine-client.ts";
import { list, str, struct } from "../../base/go-json.ts";
import type { StackComparison } from "../../console/types.ts";

const response = struct({ warnings: list(str) });

/** Returns the warnings by service. A manager of an earlier version has none. */
export async function readDataWarnings(target: EngineAddress, { services }: StackComparison) {
  const warnings = new Map<string, readonly string[]>();
  for (const { name, after: body } of services.filter(({ changed }) => changed)) {
    const found = await call(target, { method: "POST", path: "/skein/v1/services/warnings", body }).catch((error) => {
      if (!(error instanceof EngineRefusal) || error.code !== "notFound") throw error;
    });
    warnings.set(name, response(found, "").warnings);
  }
  return warnings;
}
