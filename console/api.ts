/** Sends API requests to the console's server, with this tab's session. */
import { useEffect, useReducer, useRef, useState } from "preact/hooks";
import { connection, onOpen, onDisconnect, onDropData } from "./subscriptions.ts";
import { currentSession, whenInSession } from "./session.ts";
import { useLoading, useStaleNotice } from "./loading.tsx";

const RETRY_MS = 1_000;
const REFRESH_MS = 10_000;
/** The interval of a request that is too costly to repeat, or whose result cannot change. */
export const ONCE = Number.POSITIVE_INFINITY;

/** The connection was lost before the response arrived. */
class ConnectionLost extends Error {}

/**
 * Aborts pending requests on disconnect. They would otherwise hang and use up the browser's six connections per host.
 */
let inFlight = new AbortController();
function abortRequests(): void {
  inFlight.abort();
  inFlight = new AbortController();
}
onDisconnect(abortRequests);
onDropData(abortRequests);

/** Sends a GET request, or a POST request if there is a `body`. */
export async function apiRequest<T>(path: string, body?: unknown, signal?: AbortSignal): Promise<T> {
  const {
    ok,
    status,
    answer: result,
  } = await fetchJson(path, body, signal).catch((cause: unknown) => {
    const advice = body === undefined ? "" : "; check whether the change was applied";
    throw new ConnectionLost(`The connection was lost before the response arrived${advice}.`, { cause });
  });
  if (ok) return result as T;
  throw new Error((result as { message?: string }).message ?? `status ${status}`);
}

async function fetchJson(path: string, body: unknown, signal: AbortSignal | undefined) {
  // A change does not wait: it must not be applied at some later sign-in.
  if (body === undefined) await whenInSession();
  const response = await fetch(path, {
    method: body === undefined ? "GET" : "POST",
    headers: {
      authorization: `Bearer ${currentSession()}`,
      ...(body !== undefined && { "content-type": "application/json" }),
    },
    signal: signal ? AbortSignal.any([signal, inFlight.signal]) : inFlight.signal,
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
  /** When the value arrived, in milliseconds since the epoch. */
  readonly at: number;
  /** False while the value is that of an earlier `path` or `when`. */
  readonly isCurrent: boolean;
  /** Fetches it again now. */
  readonly refresh: () => void;
}

/**
 * Fetches `path`, and keeps it up to date: `everyMs` after each response while the tab is visible, when `when` changes,
 * and after an outage. The previous value is retained meanwhile, and the page states its age if a request fails. An
 * empty path fetches nothing.
 */
export function useApi<T>(path: string, when: unknown = 0, everyMs = REFRESH_MS): Loadable<T> {
  const key = JSON.stringify([path, when]);
  const [result, set] = useState({ value: undefined as T | undefined, error: "", at: 0, key: "" });
  const [round, refresh] = useReducer<number, void>((n) => n + 1, 0);
  useLoading(path !== "" && result.value === undefined && result.error === "");
  useStaleNotice(result.at, path !== "" && result.at > 0 ? result.error : "");
  const isFetching = useRef(false);
  useEffect(() => {
    if (path === "") return;
    const stop = new AbortController();
    let forget = () => {};
    isFetching.current = true;
    const settle = (change: Partial<typeof result>) => {
      isFetching.current = false;
      set((known) => ({ ...known, ...change }));
    };
    apiRequest<T>(path, undefined, stop.signal).then(
      (value) => stop.signal.aborted || settle({ value, error: "", at: Date.now(), key }),
      (error: Error) => {
        if (stop.signal.aborted) return;
        settle({ error: error.message });
        forget = whenWorthRetrying(error, () => refresh());
      },
    );
    return () => {
      stop.abort();
      forget();
    };
  }, [key, round]);
  useEffect(() => {
    if (path === "" || everyMs === ONCE) return;
    const poll = () => document.hidden || isFetching.current || refresh();
    const timer = setTimeout(poll, everyMs);
    document.addEventListener("visibilitychange", poll);
    return () => {
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", poll);
    };
  }, [result, everyMs, path === ""]);
  return { ...result, isCurrent: result.key === key, refresh };
}

/** Like `useApi`, for a part of the page that has no place for an error. The page's notice shows it instead. */
export function useQuietApi<T>(...request: Parameters<typeof useApi>): Omit<Loadable<T>, "error"> {
  const result = useApi<T>(...request);
  useStaleNotice(0, request[0] !== "" && result.at === 0 ? result.error : "");
  return result;
}
