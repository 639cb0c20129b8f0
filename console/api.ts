/** Sends API requests to the console's server, with this tab's session. */
import { useEffect, useReducer, useState } from "preact/hooks";
import { connection, onOpen, onDisconnect } from "./subscriptions.ts";
import { currentSession, whenInSession } from "./session.ts";
import { useLoading } from "./loading.tsx";

const RETRY_MS = 1_000;

/** The connection was lost before the response arrived. */
class ConnectionLost extends Error {}

/**
 * Aborts pending requests on disconnect. They would otherwise hang and use up the browser's six connections per host.
 */
let inFlight = new AbortController();
onDisconnect(() => {
  inFlight.abort();
  inFlight = new AbortController();
});

/** Sends a GET request, or a POST request if there is a `body`. */
export async function apiRequest<T>(path: string, body?: unknown): Promise<T> {
  const {
    ok,
    status,
    answer: result,
  } = await fetchJson(path, body).catch((cause: unknown) => {
    const advice = body === undefined ? "" : "; check whether the change was applied";
    throw new ConnectionLost(`The connection was lost before the response arrived${advice}.`, { cause });
  });
  if (ok) return result as T;
  throw new Error((result as { message?: string }).message ?? `status ${status}`);
}

async function fetchJson(path: string, body: unknown) {
  // A change does not wait: it must not be applied at some later sign-in.
  if (body === undefined) await whenInSession();
  const response = await fetch(path, {
    method: body === undefined ? "GET" : "POST",
    headers: {
      authorization: `Bearer ${currentSession()}`,
      ...(body !== undefined && { "content-type": "application/json" }),
    },
    signal: inFlight.signal,
    ...(body !== undefined && { body: JSON.stringify(body) }),
  });
  const { ok, status } = response;
  return { ok, status, answer: (await response.json()) as unknown };
}

/** Calls `retry` when a request that failed with this error may succeed. Returns a function that cancels that. */
export function whenWorthRetrying(error: unknown, retry: () => void): () => void {
  // Browsers abort requests when a network interface changes, even though the WebSocket stays open.
  const timer = setTimeout(() => error instanceof ConnectionLost && connection.state === "open" && retry(), RETRY_MS);
  const stopListening = onOpen(retry);
  return () => {
    clearTimeout(timer);
    stopListening();
  };
}

export interface Loadable<T> {
  readonly value: T | undefined;
  readonly error: string;
}

/**
 * Fetches `path`, and refetches when `when` changes or after an outage that made it fail. The previous value is
 * retained meanwhile. An empty path fetches nothing.
 */
export function useApi<T>(path: string, when: unknown = 0): Loadable<T> {
  const [result, set] = useState<Loadable<T>>({ value: undefined, error: "" });
  useLoading(path !== "" && result.value === undefined && result.error === "");
  const [losses, refetch] = useReducer<number, void>((n) => n + 1, 0);
  useEffect(() => {
    if (path === "") return;
    let current = true;
    let forget = () => {};
    apiRequest<T>(path).then(
      (value) => current && set({ value, error: "" }),
      (error: Error) => {
        if (!current) return;
        set((known) => ({ ...known, error: error.message }));
        forget = whenWorthRetrying(error, () => refetch());
      },
    );
    return () => {
      current = false;
      forget();
    };
  }, [path, when, losses]);
  return result;
}

/** Returns a number for `useApi`'s `when`, which changes every `ms` while the tab is visible, and a function that changes it now. */
export function useRefresh(ms: number): readonly [number, () => void] {
  const [count, refresh] = useReducer<number, void>((n) => n + 1, 0);
  useEffect(() => {
    const tick = () => document.hidden || refresh();
    const timer = setInterval(tick, ms);
    document.addEventListener("visibilitychange", tick);
    return () => {
      clearInterval(timer);
      document.removeEventListener("visibilitychange", tick);
    };
  }, [ms]);
  return [count, refresh];
}
