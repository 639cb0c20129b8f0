/**
 * Who this tab is. For one person: the link's key is after `#`, so that it is in no log and no referrer; it is changed for a
 * session at once. Open tabs hand theirs to new ones, and a tab whose console was started anew goes on with the next link's.
 * For a team: the session is a cookie that no script reads, and this only knows that there is one.
 */
import { answerOf, pause } from "./retry.ts";

const KEY = "skein-session";
/** In the place of a session that is a cookie. */
const COOKIE = "cookie";
/** How long other tabs are given to answer. */
const ANSWER_MS = 250;

const channel = new BroadcastChannel("skein-console");
const listeners = new Set<() => void>();
let session = sessionStorage.getItem(KEY) ?? "";

function take(value: unknown, isAnew = false): void {
  if (typeof value !== "string" || (value === session && !isAnew)) return;
  session = value;
  sessionStorage.setItem(KEY, session);
  for (const listener of listeners) listener();
}

channel.addEventListener("message", ({ data }: MessageEvent<{ ask?: true; session?: string }>) => {
  if (data.ask && session && session !== COOKIE) channel.postMessage({ session });
  if (data.session) take(data.session);
});

export const onSession = (listener: () => void): void => void listeners.add(listener);
export const currentSession = (): string => session;
/** People sign in here, and out. */
export const isTeam = (): boolean => door?.by === "team";

/** It is worth nothing any more: other tabs must not get it. */
export function dropSession(): void {
  session = "";
  sessionStorage.removeItem(KEY);
}

/** How one comes in. */
export type LoginMethods =
  | { readonly by: "link" }
  | {
      readonly by: "team";
      readonly isIn: boolean;
      readonly hasPasswords: boolean;
      /** The identity provider's name. */
      readonly provider?: string;
      /** Why the last try did not succeed. */
      readonly why?: string;
    };
let door: LoginMethods | undefined;

interface Answer {
  readonly session?: string;
  readonly message?: string;
}

async function post(path: string, body: unknown, signal?: AbortSignal): Promise<Answer> {
  const response = await fetch(path, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify(body),
    ...(signal && { signal }),
  });
  return await response.json();
}

const PATIENCE_MS = 4_000;
const AGAIN_MS = 200;

/** Until there is an answer: one request that is lost, or its answer, must change nothing. */
async function postAgain(path: string, body: unknown): Promise<Answer> {
  for (;;) {
    try {
      return await post(path, body, AbortSignal.timeout(PATIENCE_MS));
    } catch {
      await pause(AGAIN_MS);
    }
  }
}

export type SessionStart =
  | { readonly is: "in" }
  | { readonly is: "out"; readonly why: string }
  | { readonly is: "door"; readonly door: Extract<LoginMethods, { by: "team" }> };

/** The address is a link that skein console printed. */
export const hasLink = (): boolean => /^#[\w-]{43}$/.test(location.hash);

/** Finds a session, or says how to get one. */
export async function beginSession(): Promise<SessionStart> {
  const key = location.hash.slice(1);
  if (hasLink()) {
    history.replaceState(null, "", location.pathname + location.search);
    // Where the answer is lost, the key is used: by this page, which can show that.
    const answer = await postAgain("/session", { key, by: crypto.randomUUID() });
    if (answer.session) {
      take(answer.session);
      channel.postMessage({ session });
      return { is: "in" };
    }
    if (!session) return { is: "out", why: answer.message ?? "" };
  }
  if (session && session !== COOKIE) return { is: "in" };
  door = (await answerOf<LoginMethods>("/session")) ?? { by: "link" };
  if (door.by === "team") {
    if (!door.isIn) {
      dropSession();
      return { is: "door", door };
    }
    signedIn();
    return { is: "in" };
  }
  channel.postMessage({ ask: true });
  await pause(ANSWER_MS);
  return session ? { is: "in" } : { is: "out", why: "Open the link that skein console printed." };
}

/** Tabs that were signed out go on, too. */
function signedIn(): void {
  take(COOKIE, true);
  channel.postMessage({ session: COOKIE });
}

/** With a local account; throws with the reason where that fails. */
export async function signIn(name: string, password: string): Promise<void> {
  const { message } = await post("/session", { name, password });
  if (message) throw new Error(message);
  signedIn();
}

export async function signOut(): Promise<void> {
  await postAgain("/sign-out", {});
  dropSession();
}
