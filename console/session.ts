/**
 * Manages this tab's session.
 *
 * In the single-user console, the link's key is in the URL fragment, which keeps it out of logs and referrers, and is
 * immediately exchanged for a session. Tabs share the session over a BroadcastChannel, also after the console restarts.
 *
 * In the team console, the session is an HttpOnly cookie, and this module only knows whether it exists.
 */
import { fetchWithRetry, pause } from "./retry.ts";

const KEY = "skein-session";
/** Set in the browser's storage until the server has confirmed a sign-out, so that no tab or reload resumes the session. */
const SIGNING_OUT_KEY = "skein-signing-out";
/** The placeholder token for a session that is stored in a cookie. */
const COOKIE = "cookie";
/** How long to wait for another tab to share its session. */
const TAB_REPLY_TIMEOUT_MS = 250;

const channel = new BroadcastChannel("skein-console");
const listeners = new Set<() => void>();
let session = sessionStorage.getItem(KEY) ?? "";
/** How often another tab has announced a session. */
let announcements = 0;

function setSession(value: unknown, force = false): void {
  if (typeof value !== "string" || (value === session && !force)) return;
  session = value;
  sessionStorage.setItem(KEY, session);
  for (const listener of listeners) listener();
}

channel.addEventListener("message", ({ data }: MessageEvent<{ ask?: true; session?: string }>) => {
  if (data.ask && session && session !== COOKIE) channel.postMessage({ session });
  if (data.session) {
    announcements++;
    setSession(data.session);
  }
});

addEventListener("storage", ({ key, newValue }) => key === SIGNING_OUT_KEY && newValue !== null && endSession());

export const onSession = (listener: () => void): void => void listeners.add(listener);
export const currentSession = (): string => session;
/** Reports whether this is a team console with sign-in. */
export const isTeam = (): boolean => loginMethods?.by === "team";

/** Discards an invalid session, so that it is not shared with other tabs. */
function dropSession(): void {
  session = "";
  sessionStorage.removeItem(KEY);
}

const endListeners = new Set<() => void>();
export const onSessionEnd = (listener: () => void): void => void endListeners.add(listener);

export function endSession(): void {
  if (!session) return;
  dropSession();
  for (const listener of endListeners) listener();
}

/** The authentication methods that the server offers. */
export type LoginMethods =
  | { readonly by: "link" }
  | {
      readonly by: "team";
      readonly isIn: boolean;
      readonly hasPasswords: boolean;
      /** The identity provider's name. */
      readonly provider?: string;
      /** The reason why the last sign-in failed. */
      readonly why?: string;
    };
let loginMethods: LoginMethods | undefined;

interface SessionResponse {
  readonly session?: string;
  readonly message?: string;
}

async function post(path: string, body: unknown, signal?: AbortSignal): Promise<SessionResponse> {
  const response = await fetch(path, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify(body),
    ...(signal && { signal }),
  });
  return await response.json();
}

const REQUEST_TIMEOUT_MS = 4_000;
const RETRY_MS = 200;

/** Checking a password takes time, and each wrong one counts against the account. */
const signInLimits = { attempts: 3, timeoutMs: 60_000 };

/** Retries a POST until it gets a response. The request must be safe to repeat, since a response can be lost. */
async function postWithRetry(
  path: string,
  body: unknown,
  { attempts = Infinity, timeoutMs = REQUEST_TIMEOUT_MS } = {},
): Promise<SessionResponse> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await post(path, body, AbortSignal.timeout(timeoutMs));
    } catch (error) {
      if (attempt >= attempts) throw error;
      await pause(RETRY_MS);
    }
  }
}

export type SessionStart =
  | { readonly is: "in" }
  | { readonly is: "out"; readonly why: string }
  | { readonly is: "door"; readonly door: Extract<LoginMethods, { by: "team" }> };

/** Reports whether the URL is a one-time link printed by `skein console`. */
export const hasLink = (): boolean => /^#[\w-]{43}$/.test(location.hash);

let beginning: Promise<SessionStart> | undefined;

/** Establishes a session, or returns what the user must do to get one. */
export function beginSession(): Promise<SessionStart> {
  beginning = establishSession();
  return beginning;
}

/** Resolves once this tab has a session. The first page is rendered while its link is still being exchanged for one. */
export async function whenInSession(): Promise<void> {
  await beginning;
  if (session) return;
  const { promise, resolve } = Promise.withResolvers<void>();
  listeners.add(resolve);
  await promise;
  listeners.delete(resolve);
}

async function establishSession(): Promise<SessionStart> {
  const key = location.hash.slice(1);
  if (hasLink()) {
    history.replaceState(null, "", location.pathname + location.search);
    // `by` is an idempotency key, which lets this page retry with the used key if the response is lost.
    const reply = await postWithRetry("/session", { key, by: crypto.randomUUID() });
    if (reply.session) {
      setSession(reply.session);
      channel.postMessage({ session });
      return { is: "in" };
    }
    if (!session) return { is: "out", why: reply.message ?? "" };
  }
  if (session && session !== COOKIE) return { is: "in" };
  await completeSignOut();
  const heard = announcements;
  loginMethods = (await fetchWithRetry<LoginMethods>("/session")) ?? { by: "link" };
  // The response may be older than another tab's sign-in, or than a sign-out.
  if (announcements !== heard || isSigningOut()) return await establishSession();
  if (loginMethods.by === "team") {
    if (!loginMethods.isIn) {
      dropSession();
      return { is: "door", door: loginMethods };
    }
    signedIn();
    return { is: "in" };
  }
  channel.postMessage({ ask: true });
  await pause(TAB_REPLY_TIMEOUT_MS);
  return session ? { is: "in" } : { is: "out", why: "Open the link that skein console printed." };
}

/** Records the sign-in and notifies other tabs, so that they reconnect too. */
function signedIn(): void {
  setSession(COOKIE, true);
  channel.postMessage({ session: COOKIE });
}

/** Signs in with a local account. Throws with the server's message on failure. */
export async function signIn(name: string, password: string): Promise<void> {
  const { message } = await postWithRetry("/session", { name, password }, signInLimits);
  if (message) throw new Error(message);
  signedIn();
}

/** Clears every tab without waiting for the server. Each then starts again, which first ends the session there. */
export function signOut(): void {
  localStorage.setItem(SIGNING_OUT_KEY, "1");
  endSession();
}

export const isSigningOut = (): boolean => localStorage.getItem(SIGNING_OUT_KEY) !== null;

async function completeSignOut(): Promise<void> {
  const attempt = async () => {
    if (!isSigningOut()) return;
    const { message } = await post("/sign-out", {}, AbortSignal.timeout(REQUEST_TIMEOUT_MS));
    if (message) throw new Error(message);
    localStorage.removeItem(SIGNING_OUT_KEY);
  };
  // One tab at a time, because a late response would delete the cookie of the next sign-in.
  while (isSigningOut()) await navigator.locks.request(SIGNING_OUT_KEY, attempt).catch(() => pause(RETRY_MS));
}
