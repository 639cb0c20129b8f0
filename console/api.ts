/** Questions to the console's own process, with this tab's session. */
import { useEffect, useReducer, useState } from "preact/hooks";
import { onOpen, onDisconnect } from "./subscriptions.ts";
import { currentSession } from "./session.ts";

/** The connection went before the answer came. */
class Lost extends Error {}

/** What waits on a dead wire would do so for ever, and a browser sends six requests at a time to one place. */
let wire = new AbortController();
onDisconnect(() => {
  wire.abort();
  wire = new AbortController();
});

/** With `body` it is a change, or what is too long for an address. */
export async function ask<T>(path: string, body?: unknown): Promise<T> {
  const { ok, status, answer } = await answerTo(path, body).catch((cause: unknown) => {
    const doubt = body === undefined ? "" : ": look whether it was done";
    throw new Lost(`The connection was lost before the answer came${doubt}.`, { cause });
  });
  if (ok) return answer as T;
  throw new Error((answer as { message?: string }).message ?? `status ${status}`);
}

async function answerTo(path: string, body: unknown) {
  const response = await fetch(path, {
    method: body === undefined ? "GET" : "POST",
    headers: {
      authorization: `Bearer ${currentSession()}`,
      ...(body !== undefined && { "content-type": "application/json" }),
    },
    signal: wire.signal,
    ...(body !== undefined && { body: JSON.stringify(body) }),
  });
  const { ok, status } = response;
  return { ok, status, answer: (await response.json()) as unknown };
}

export interface Loadable<T> {
  readonly value: T | undefined;
  readonly error: string;
}

/**
 * The answer to a question, asked anew when `when` changes, and after a loss of the connection that took the answer with it; the
 * former one stays until then. "" asks nothing.
 */
export function useApi<T>(path: string, when: unknown = 0): Loadable<T> {
  const [answer, set] = useState<Loadable<T>>({ value: undefined, error: "" });
  const [losses, askAgain] = useReducer<number, void>((n) => n + 1, 0);
  useEffect(() => {
    if (path === "") return;
    let current = true;
    let forget = () => {};
    ask<T>(path).then(
      (value) => current && set({ value, error: "" }),
      (error: Error) => {
        if (!current) return;
        set((known) => ({ ...known, error: error.message }));
        if (error instanceof Lost) forget = onOpen(() => askAgain());
      },
    );
    return () => {
      current = false;
      forget();
    };
  }, [path, when, losses]);
  return answer;
}
