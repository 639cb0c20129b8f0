/** Reads a running stack, and calls the managers' routes for it. */
import { call, type EngineAddress, EngineRefusal, type EngineRequest, formatAddress } from "../engine-client.ts";
import { invalid, SkeinError } from "../errors.ts";
import { STACK_LABEL } from "../policy/identity.ts";
import type { ReleaseList, RollbackChoice, RollbackPlan } from "./types.ts";

export interface RunningStack {
  readonly name: string;
  readonly services: readonly { ID: string; Version: { Index: number }; Spec: { Name: string } }[];
  /** All networks that services can use. */
  readonly networks: readonly { readonly Id: string; readonly Name: string; readonly [field: string]: unknown }[];
}

function checkStackName(name: string): void {
  if (!/^[A-Za-z0-9][\w.-]*$/.test(name)) throw invalid(`invalid stack name: ${name}`);
}

export async function loadStack(target: EngineAddress, name: string): Promise<RunningStack> {
  checkStackName(name);
  const filters = (filter: object) => `?filters=${encodeURIComponent(JSON.stringify(filter))}`;
  const [services, networks] = (await Promise.all([
    call(target, { path: `/services${filters({ label: [`${STACK_LABEL}=${name}`] })}` }),
    call(target, { path: "/skein/v1/swarm/networks" }),
  ])) as [RunningStack["services"], RunningStack["networks"]];
  return { name, services: services.toSorted((a, b) => (a.Spec.Name < b.Spec.Name ? -1 : 1)), networks };
}

/** `prefix` is an API version, such as "/v1.41". */
export async function callStack(target: EngineAddress, stack: string, request: EngineRequest, prefix = "") {
  checkStackName(stack);
  try {
    return await call(target, { ...request, path: `${prefix}/skein/v1/stacks/${stack}/${request.path}` });
  } catch (error) {
    if (!(error instanceof EngineRefusal) || !error.message.includes("page not found")) throw error;
    const engine = error.skeinVersion ? `is Skein ${error.skeinVersion}` : "is not Skein";
    throw new SkeinError(
      "notImplemented",
      `the engine at ${formatAddress(target)} ${engine} and does not support this command`,
      error.skeinVersion
        ? { hint: "upgrade it with skein hosts upgrade, or use the skein command of its version" }
        : {},
    );
  }
}

export const listReleases = async (target: EngineAddress, stack: string) =>
  (await callStack(target, stack, { path: "releases" })) as ReleaseList;

export const previewRollback = async <Plan>(target: EngineAddress, stack: string, body: RollbackChoice) =>
  (await callStack(target, stack, { method: "POST", path: "rollback/plan", body })) as RollbackPlan<Plan>;
