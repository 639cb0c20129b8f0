/** Sends a plan's recorded requests, with the objects' real IDs and current versions. */
import { isDeepStrictEqual } from "node:util";
import { call, type EngineAddress } from "../engine-client.ts";
import { conflict } from "../errors.ts";
import { anything, int, list, str, struct } from "../go-json.ts";
import { removalOrder } from "./password-order.ts";
import type { StackPlan } from "./plan.ts";
import type { RecordedContent } from "./recorder.ts";
import { withContentIds } from "./specs.ts";

const storedContent = struct({ ID: str, Version: struct({ Index: int }), Spec: struct({ Name: str }) });
const storedService = struct({ Version: struct({ Index: int }), Spec: anything });
const writeResponse = struct({ Warnings: list(str), Warning: str });

async function findContent(target: EngineAddress, { kind, name }: RecordedContent) {
  const query = new URLSearchParams({ filters: JSON.stringify({ names: [name] }) });
  const found = list(storedContent)(await call(target, { path: `/${kind}s?${query}` }), "");
  return found.find(({ Spec }) => Spec.Name === name);
}

export interface ReplayOptions {
  /** The services that get no update. */
  readonly skipped?: readonly string[];
  /** Stops the replay between two requests. */
  readonly signal?: AbortSignal;
}

/** Returns the managers' warnings. */
export async function replayPlan(target: EngineAddress, plan: StackPlan, options: ReplayOptions): Promise<string[]> {
  const { recording, running, order } = plan;
  const removed = removalOrder(plan.running, plan.recording, plan.removed);
  const send = (method: string, path: string, body?: unknown, registryAuth?: string) => {
    options.signal?.throwIfAborted();
    return call(target, { method, path: recording.prefix + path, body, registryAuth });
  };
  for (const name of removed.first) await send("DELETE", `/services/${name}`);
  const warnings: string[] = [];
  for (const { spec } of recording.networks) {
    const { Warning } = writeResponse(await send("POST", "/networks/create", spec), "");
    if (Warning) warnings.push(Warning);
  }

  const ids = new Map<string, string>();
  for (const content of recording.contents) {
    const stored = await findContent(target, content);
    const action = stored ? `${stored.ID}/update?version=${stored.Version.Index}` : "create";
    await send("POST", `/${content.kind}s/${action}`, content.spec);
    // New content gets a new ID under the same name.
    ids.set(content.placeholder, (await findContent(target, content))?.ID ?? "");
  }

  for (const name of order) {
    const recorded = recording.services.find((service) => service.name === name);
    if (!recorded || options.skipped?.includes(name)) continue;
    if (recorded.failedLookup) await call(target, { path: recorded.failedLookup }).catch(() => {});
    const planned = running.services.find(({ Spec }) => Spec.Name === name);
    const stored = planned && storedService(await call(target, { path: `/services/${planned.ID}` }), "");
    if (!isDeepStrictEqual(stored?.Spec, planned?.Spec)) throw conflict(`${name} has changed since the plan was made`);
    const action = stored ? `${planned.ID}/update?version=${stored.Version.Index}` : "create";
    const response = await send(
      "POST",
      `/services/${action}`,
      withContentIds(recorded.spec, ids),
      recorded.registryAuth,
    );
    warnings.push(...writeResponse(response, "").Warnings);
  }
  for (const name of removed.last) await send("DELETE", `/services/${name}`);
  return warnings;
}
