/** Reports a transfer between client and engine as a separate build step. */
import { messageOf } from "../../base/errors.ts";
import type { BuildEvent } from "../types.ts";

export async function withTransferProgress<T>(
  emit: (event: BuildEvent) => void,
  step: string,
  action: string,
  work: (progress: (bytes: number) => void) => Promise<T>,
): Promise<T> {
  const startedAt = Date.now();
  let current = 0;
  const progress = (end: { endedAt?: number } = {}) =>
    emit({ kind: "progress", step, id: action, action, current, total: 0, startedAt, ...end });
  const end = (error?: string) => {
    const at = Date.now();
    progress({ endedAt: at });
    emit({ kind: "ended", step, at, cached: false, ...(error !== undefined && { error }) });
  };
  emit({ kind: "steps", steps: [{ id: step, name: step, inputs: [] }] });
  emit({ kind: "started", step, at: startedAt });
  try {
    const result = await work((bytes) => {
      current = bytes;
      progress();
    });
    end();
    return result;
  } catch (error) {
    end(messageOf(error));
    throw error;
  }
}
