/**
 * Live tables of the engine, received over one WebSocket. A topic is subscribed only while it is displayed in a visible
 * tab.
 */
import { useLayoutEffect, useReducer } from "preact/hooks";
import type { Role } from "../src/console-server/roles.ts";
import type { WatchLine, WatchRows } from "../src/diagnostics/watch/types.ts";
import { useLoading } from "./loading.tsx";
import { fetchWithRetry, pause } from "./retry.ts";
import { currentSession, endSession, isTeam, onSession, onSessionEnd } from "./session.ts";

type RowOf<L extends string> = L extends keyof WatchRows
  ? WatchRows[L]
  : L extends `${infer Kind extends "tasks" | "node" | "traffic"}:${string}`
    ? WatchRows[Kind]
    : L extends `${infer Kind extends "load" | "usage" | "containers"}@${string}`
      ? WatchRows[Kind]
      : never;

export interface LiveTable<Row> {
  readonly rows: ReadonlyMap<string, Row>;
  /** True once the initial snapshot has arrived. */
  readonly ready: boolean;
  /** The engine's error message if it rejected the topic. */
  readonly refused: string;
}

interface TableState {
  rows: Map<string, { readonly id: string }>;
  ready: boolean;
  refused: string;
  users: number;
  readonly redraw: Set<() => void>;
}

/** A tab unsubscribes after it has been hidden for this long. */
const HIDDEN_MS = 10_000;
const RETRY_MS = 200;
/** The server sends a heartbeat every two seconds. A connection without messages for this long is considered dead. */
const HEARTBEAT_TIMEOUT_MS = 6_000;
const HEARTBEAT_CHECK_MS = 600;
const SESSION_ENDED = 4401;
const ACTIVITY_REPORT_MS = 500;
/** Stores the ID of the session to which this tab's data belongs. */
const OWNER_KEY = "skein-owner";

const tables = new Map<string, TableState>();
let socket: WebSocket | undefined;
/** True once the session token has been sent. */
let isGreeted = false;
let hidden = false;
let lastMessageAt = 0;
/** True once any message has arrived on this connection. */
let hasReceived = false;
/** True if the server is known to send heartbeats. */
let hasHeartbeat = false;

const opened = new Set<() => void>();
/** Calls the listener on every reconnect, to the console or to its engine. Returns a function that unregisters it. */
export function onOpen(listener: () => void): () => void {
  opened.add(listener);
  return () => void opened.delete(listener);
}

/** The current user and role, which the server sends on each connection. */
export interface About {
  /** The user's name. */
  readonly name: string;
  readonly role: Role;
  /** The address for links to published ports; "" selects the node's address. */
  readonly nodeAddress: string;
  readonly sessionId: string;
}

const aboutListeners = new Set<(about: About | undefined) => void>();
/** The listener receives undefined on sign-out. */
export const onAbout = (listener: (about: About | undefined) => void): void => void aboutListeners.add(listener);

const disconnectListeners = new Set<() => void>();
/** Calls the listener when the heartbeat times out. Pending requests would otherwise hang indefinitely. */
export const onDisconnect = (listener: () => void): void => void disconnectListeners.add(listener);

/** The connection status for the banner. `since` is in milliseconds since the epoch. */
export const connection = {
  state: "new" as "new" | "open" | "lost" | "ended",
  since: Date.now(),
  why: "",
  redraw: new Set<() => void>(),
};

function setStatus(state: (typeof connection)["state"], why = ""): void {
  if (connection.state === state && connection.why === why) return;
  if (connection.state !== state) connection.since = Date.now();
  Object.assign(connection, { state, why });
  for (const draw of connection.redraw) draw();
}

/** Sends a message. Before authentication it is dropped, because `greet` resends all subscriptions and channels. */
function send(message: Readonly<Record<string, unknown>>): void {
  if (isGreeted && socket?.readyState === WebSocket.OPEN) socket.send(JSON.stringify(message));
}

/**
 * Sends the topics in reverse order, so that the page's content precedes the layout's. Each snapshot takes time in a
 * large swarm.
 */
const sendTopics = () =>
  send({ topics: hidden ? [] : [...tables].flatMap(([topic, { users }]) => (users > 0 ? [topic] : [])).reverse() });

let isSendScheduled = false;
function scheduleSendTopics(): void {
  if (isSendScheduled) return;
  isSendScheduled = true;
  queueMicrotask(() => {
    isSendScheduled = false;
    sendTopics();
  });
}

const changed = new Set<TableState>();
function drawSoon(table: TableState): void {
  if (changed.size === 0) {
    requestAnimationFrame(() => {
      const now = [...changed];
      changed.clear();
      for (const one of now) for (const draw of one.redraw) draw();
    });
  }
  changed.add(table);
}

export interface ChannelMessage {
  readonly channel: string;
  readonly lines?: readonly unknown[];
  /** Terminal output, base64-encoded. */
  readonly output?: string;
  /** Set when the channel has closed: the reason, or "" for a normal end. */
  readonly end?: string;
  /** Set with `end` if the engine was unavailable, so that opening the channel again may succeed. */
  readonly lost?: true;
}

interface OpenChannel {
  /** Returns the message that opens the channel. It is called again after a reconnect. */
  readonly open: () => Readonly<Record<string, unknown>>;
  readonly hear: (message: ChannelMessage) => void;
}

const channels = new Map<string, OpenChannel>();

/** Opens a log or terminal channel on the shared WebSocket. */
export function openChannel(channel: string, open: OpenChannel["open"], onMessage: OpenChannel["hear"]) {
  const mine = { open, hear: onMessage };
  channels.set(channel, mine);
  send({ channel, ...open() });
  return {
    say: (message: Readonly<Record<string, unknown>>) => send({ channel, ...message }),
    reopen: () => send({ channel, ...open() }),
    close: () => {
      if (channels.get(channel) !== mine) return;
      channels.delete(channel);
      send({ channel, close: true });
    },
  };
}

const complete = Promise.withResolvers<void>();
/** Resolves when all tables of the initial page have arrived. */
export const whenComplete = complete.promise;

function onMessage(line: WatchLine & { readonly lost?: string; readonly refused?: string }): void {
  const table = tables.get(line.topic);
  if (!table) return;
  if (line.lost !== undefined) {
    setStatus("lost", line.lost);
    return;
  }
  if (connection.state === "lost" && line.all) {
    setStatus("open");
    for (const listener of opened) listener();
  }
  if (line.refused !== undefined) Object.assign(table, { rows: new Map(), refused: line.refused, ready: true });
  if (line.all) {
    const known = table.rows;
    // Reuse unchanged row objects, so that they are not re-rendered.
    table.rows = new Map(line.all.map((row) => [row.id, same(known.get(row.id), row)]));
    Object.assign(table, { refused: "", ready: true });
  }
  for (const row of line.set ?? []) table.rows.set(row.id, row);
  for (const id of line.gone ?? []) table.rows.delete(id);
  if (line.set || line.gone) table.rows = new Map(table.rows);
  drawSoon(table);
  if ([...tables.values()].every(({ ready, users }) => ready || users === 0)) complete.resolve();
}

const same = <T>(old: T | undefined, now: T): T =>
  old !== undefined && JSON.stringify(old) === JSON.stringify(now) ? old : now;

let isTrying = false;
/**
 * Reconnects. It probes with HTTP requests first, because browsers apply their own backoff to failed WebSocket
 * connections.
 */
async function reconnect(): Promise<void> {
  if (isTrying) return;
  isTrying = true;
  const isNeeded = () => !socket && currentSession() !== "";
  while (isNeeded()) {
    await pause(RETRY_MS);
    await fetchWithRetry("/session", isNeeded);
    if (isNeeded()) connect();
  }
  isTrying = false;
}

/** Authenticates, and sends all subscriptions and open channels. */
function greet(): void {
  const session = currentSession();
  if (isGreeted || !session || socket?.readyState !== WebSocket.OPEN) return;
  isGreeted = true;
  send({ session, about: true });
  setStatus("open");
  reportActivity();
  sendTopics();
  for (const listener of opened) listener();
  for (const [channel, { open }] of channels) send({ channel, ...open() });
}

/**
 * Opens the WebSocket. It may be called while the session is still being requested, so that both proceed in parallel.
 */
export function connect(): void {
  if (socket) {
    greet();
    return;
  }
  const mine = new WebSocket(`${location.origin.replace("http", "ws")}/live`);
  socket = mine;
  isGreeted = false;
  lastMessageAt = performance.now();
  hasReceived = false;
  mine.addEventListener("open", greet);
  mine.addEventListener("message", ({ data }) => {
    if (socket !== mine) return;
    lastMessageAt = performance.now();
    hasReceived = true;
    const message = JSON.parse(String(data));
    if (message.alive) {
      hasHeartbeat = true;
      return;
    }
    if (message.about) {
      // This server sends heartbeats. Assume so now, since the connection may die before the first one.
      hasHeartbeat = true;
      const previous = sessionStorage.getItem(OWNER_KEY);
      if (previous !== null && previous !== message.about.sessionId) dropData();
      sessionStorage.setItem(OWNER_KEY, message.about.sessionId);
      for (const listener of aboutListeners) listener(message.about);
      return;
    }
    if (message.channel === undefined) for (const line of message.lines ?? [message]) onMessage(line);
    else channels.get(message.channel)?.hear(message);
  });
  mine.addEventListener("close", ({ code }) => {
    if (socket !== mine) return;
    socket = undefined;
    // Without a session there is no reason to reconnect.
    if (!currentSession()) return;
    if (isGreeted && code === SESSION_ENDED) {
      endSession();
      return;
    }
    setStatus("lost", "the console is not responding");
    void reconnect();
  });
}

const dropListeners = new Set<() => void>();
/** Calls the listener when the tab must forget all that it has loaded, so that the next user sees none of it. */
export const onDropData = (listener: () => void): void => void dropListeners.add(listener);

function dropData(): void {
  sessionStorage.removeItem(OWNER_KEY);
  tables.clear();
  for (const listener of aboutListeners) listener(undefined);
  for (const listener of dropListeners) listener();
}

onSessionEnd(() => {
  const old = socket;
  socket = undefined;
  old?.close();
  // A single user's tab keeps its input until the restarted console's link is opened.
  if (isTeam()) dropData();
  else setStatus("ended");
});

/** The user has acted, or opened this page, since the server was last informed. */
let hasActed = true;

export function noteActivity(): void {
  hasActed = true;
}

function reportActivity(): void {
  if (!hasActed || !isGreeted || socket?.readyState !== WebSocket.OPEN) return;
  hasActed = false;
  send({ active: true });
}

for (const type of ["pointerdown", "keydown", "wheel", "input"])
  addEventListener(type, noteActivity, { capture: true, passive: true });
setInterval(reportActivity, ACTIVITY_REPORT_MS);

/** Detects dead connections by heartbeat timeout, since browsers do not report a network outage or a suspend. */
setInterval(() => {
  if (!socket || hidden || document.hidden || performance.now() - lastMessageAt < HEARTBEAT_TIMEOUT_MS) return;
  if (!hasHeartbeat && hasReceived) return;
  const dead = socket;
  socket = undefined;
  dead.close();
  for (const listener of disconnectListeners) listener();
  setStatus("lost", "the connection timed out");
  void reconnect();
}, HEARTBEAT_CHECK_MS);

onSession(() => {
  if (isGreeted) {
    const old = socket;
    socket = undefined;
    old?.close();
  }
  connect();
});

let hiding: ReturnType<typeof setTimeout> | undefined;
document.addEventListener("visibilitychange", () => {
  clearTimeout(hiding);
  // Restart the heartbeat timeout, because a hidden tab receives no messages.
  lastMessageAt = performance.now();
  if (document.hidden) {
    hiding = setTimeout(() => {
      hidden = true;
      sendTopics();
    }, HIDDEN_MS);
  } else if (hidden) {
    hidden = false;
    sendTopics();
  }
});

const tick = (n: number) => n + 1;

function tableOf(topic: string): TableState {
  const known = tables.get(topic) ?? { rows: new Map(), ready: false, refused: "", users: 0, redraw: new Set() };
  if (topic !== "") tables.set(topic, known);
  return known;
}

/** Subscribes to several topics while the component is mounted. */
export function useTopics<const L extends string>(topics: readonly L[]): readonly LiveTable<RowOf<L>>[] {
  const [, draw] = useReducer<number, void>(tick, 0);
  const known = topics.map(tableOf);
  // A topic of another node only adds to a page, and that node may never respond.
  useLoading(topics.some((topic, at) => topic !== "" && !topic.includes("@") && !known[at]?.ready));
  // Subscribe in a layout effect, so that the data is requested as early as possible.
  useLayoutEffect(() => {
    const redraw = () => draw();
    const used = topics.flatMap((topic) => (topic === "" ? [] : [tableOf(topic)]));
    for (const table of used) {
      table.users++;
      table.redraw.add(redraw);
    }
    if (used.length > 0) scheduleSendTopics();
    return () => {
      for (const table of used) {
        table.users--;
        table.redraw.delete(redraw);
      }
      if (used.length > 0) scheduleSendTopics();
    };
  }, [topics.join()]);
  // The rows are not validated, because the engine and the page share their types.
  return known as unknown as readonly LiveTable<RowOf<L>>[];
}

const nothing: TableState = { rows: new Map(), ready: false, refused: "", users: 0, redraw: new Set() };

/** Subscribes to one topic; "" subscribes to none. */
export function useTopic<const L extends string>(topic: L): LiveTable<RowOf<L>> {
  return useTopics([topic])[0] ?? (nothing as unknown as LiveTable<RowOf<L>>);
}

export function useConnection(): typeof connection {
  const [, draw] = useReducer<number, void>(tick, 0);
  useLayoutEffect(() => {
    const redraw = () => draw();
    connection.redraw.add(redraw);
    return () => void connection.redraw.delete(redraw);
  }, []);
  return connection;
}
