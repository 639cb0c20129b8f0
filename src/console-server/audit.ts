/** Records console actions as engine events. The console must do this, because the engine does not know the user. */
import { messageOf } from "../base/errors.ts";
import { call, type EngineAddress } from "../base/engine-client.ts";
import type { ConsoleUser } from "./roles.ts";
import { printableLine } from "../base/quoting.ts";

export interface AuditEntry {
  /** The kind of object, such as "service", "secret" or "stack". */
  readonly type: string;
  readonly action: string;
  readonly id: string;
  readonly name: string;
  /** A description of the change. */
  readonly change?: string;
}

/** Records a completed action. It is also written to stderr, in case the engine is unreachable. */
export async function recordAudit(
  target: EngineAddress,
  { from, name: by }: ConsoleUser,
  entry: AuditEntry,
): Promise<void> {
  const { action, change, id, name, type } = entry;
  const attributes = { name, by, from, ...(change && { change }) };
  process.stderr.write(`${printableLine(JSON.stringify({ type, action, id, ...attributes }))}\n`);
  try {
    await call(target, { method: "POST", path: "/skein/v1/events", body: { type, action, id, attributes } });
  } catch (error) {
    process.stderr.write(`failed to record the change in the engine's events: ${printableLine(messageOf(error))}\n`);
  }
}
