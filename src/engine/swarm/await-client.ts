/** Delays the start of a one-off's container until its client has attached. */
import { orAbort } from "../../base/async.ts";
import type { Clock } from "../../base/time/clock.ts";
import { TaskFailed } from "../../swarm/types.ts";
import type { Events } from "../types.ts";

const ATTACH_TIMEOUT_MS = 60_000;

/** Fails the task if no client comes, because the command would run without its input and with its output unread. */
export async function awaitClient(
  { events, clock }: { readonly events: Events; readonly clock: Clock },
  containerId: string,
  signal: AbortSignal,
): Promise<void> {
  const { promise, resolve, reject } = Promise.withResolvers<void>();
  const cancel = clock.after(ATTACH_TIMEOUT_MS, () =>
    reject(new TaskFailed("no client attached, so the command was not run")),
  );
  const off = events.stream.on(({ type, action, id }) => {
    if (type === "container" && action === "attach" && id === containerId) resolve();
  });
  try {
    await orAbort(promise, signal);
  } finally {
    cancel();
    off();
  }
}
