/** Who did what by this console: an event that the engine keeps, since only the console knows the person. */
import { messageOf } from "../base/errors.ts";
import { call, type EngineAddress } from "./client.ts";
import type { ConsoleUser } from "./roles.ts";

export interface AuditEntry {
  /** "service", "node", "container", "stack". */
  readonly type: string;
  readonly action: string;
  readonly id: string;
  readonly name: string;
  /** What was changed, in words. */
  readonly change?: string;
}

/** After it was done. The engine may be away just then: the process's own output has it in any case. */
export async function record(target: EngineAddress, { from, name: by }: ConsoleUser, deed: AuditEntry): Promise<void> {
  const { action, change, id, name, type } = deed;
  const attributes = { name, by, from, ...(change && { change }) };
  process.stderr.write(`${JSON.stringify({ type, action, id, ...attributes })}\n`);
  try {
    await call(target, { method: "POST", path: "/skein/v1/events", body: { type, action, id, attributes } });
  } catch (error) {
    process.stderr.write(`this change is not among the engine's events: ${messageOf(error)}\n`);
  }
}
