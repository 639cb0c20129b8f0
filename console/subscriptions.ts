/** Tables of the engine as they are now, over one WebSocket. What is on no page is not asked for, nor while the tab is hidden. */
import { useLayoutEffect, useReducer } from "preact/hooks";
import type { WatchRows, WatchLine } from "../src/engine/watch/types.ts";
import { answerOf, pause } from "./retry.ts";
import { currentSession, dropSession, onSession } from "./session.ts";

type RowOf<L extends string> = L extends keyof WatchRows
  ? WatchRows[L]
  : L extends `${infer Kind extends "tasks" | "node" | "traffic"}:${string}`
    ? WatchRows[Kind]
    : L extends `${infer Kind extends "load" | "usage" | "containers"}@${string}`
      ? WatchRows[Kind]
      : never;

export interface LiveTable<Row> {
  readonly rows: ReadonlyMap<string, Row>;
  /** The whole table has come. */
  readonly ready: boolean;
  /** The engine's words where there is no such thing to look at. */
  readonly refused: string;
}

interface Kept {
  rows: Map<string, { readonly id: string }>;
  ready: boolean;
  refused: string;
  users: number;
  readonly redraw: Set<() => void>;
}

/** A hidden tab is left alone after this. */
const HIDDEN_MS = 10_000;
const RETRY_MS = 200;
/** The console says something every two seconds; a connection that is silent for so long is dead. */
const SILENT_MS = 6_000;
const LISTEN_MS = 600;
const SESSION_ENDED = 4401;

const tables = new Map<string, Kept>();
let socket: WebSocket | undefined;
/** It has heard who we are. */
let isGreeted = false;
let hidden = false;
let heardAt = 0;
/** Anything came by this connection. */
let isHeard = false;
/** The console is one that says so while all is quiet. */
let beats = false;

const opened = new Set<() => void>();
/** Called each time the connection is there anew, until what it returns is called. */
export function onOpen(listener: () => void): () => void {
  opened.add(listener);
  return () => void opened.delete(listener);
}

/** Who looks, and what they may do; told by the console at each greeting. */
export interface About {
  /** Who is signed in, and as what. */
  readonly name: string;
  readonly role: "look" | "logs" | "operate" | "own";
  /** Where the browser reaches published ports; "": at the node's own address. */
  readonly nodeAddress: string;
}

const introduced = new Set<(about: About | undefined) => void>();
/** undefined: nobody any more. */
export const onAbout = (listener: (about: About | undefined) => void): void => void introduced.add(listener);

const silenced = new Set<() => void>();
/** Called when nothing comes any more, and nobody has said why: what waits for an answer waits for ever. */
export const onDisconnect = (listener: () => void): void => void silenced.add(listener);

/** How the connection is, for the bar on top. `since`: milliseconds since the epoch. */
export const connection = {
  state: "new" as "new" | "open" | "lost" | "ended",
  since: Date.now(),
  why: "",
  redraw: new Set<() => void>(),
};

function become(state: (typeof connection)["state"], why = ""): void {
  if (connection.state === state && connection.why === why) return;
  if (connection.state !== state) connection.since = Date.now();
  Object.assign(connection, { state, why });
  for (const draw of connection.redraw) draw();
}

/** Before the greeting nothing can be said, and what is open then is said with it. */
function say(message: Readonly<Record<string, unknown>>): void {
  if (isGreeted && socket?.readyState === WebSocket.OPEN) socket.send(JSON.stringify(message));
}

/** What the page is about, and then what stands around it: where there is much, the engine takes a while for each. */
const tell = () =>
  say({ looks: hidden ? [] : [...tables].flatMap(([look, { users }]) => (users > 0 ? [look] : [])).reverse() });

let telling = false;
function tellSoon(): void {
  if (telling) return;
  telling = true;
  queueMicrotask(() => {
    telling = false;
    tell();
  });
}

const changed = new Set<Kept>();
function drawSoon(table: Kept): void {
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
  /** Base64. */
  readonly output?: string;
  /** Over; with a reason where that is not its own end. */
  readonly end?: string;
}

interface OpenChannel {
  /** What opens it, also anew after the connection was lost. */
  readonly open: () => Readonly<Record<string, unknown>>;
  readonly hear: (message: ChannelMessage) => void;
}

const channels = new Map<string, OpenChannel>();

/** Logs or a terminal, beside the tables and on the same connection. */
export function openChannel(channel: string, open: OpenChannel["open"], hear: OpenChannel["hear"]) {
  const mine = { open, hear };
  channels.set(channel, mine);
  say({ channel, ...open() });
  return {
    say: (message: Readonly<Record<string, unknown>>) => say({ channel, ...message }),
    close: () => {
      if (channels.get(channel) !== mine) return;
      channels.delete(channel);
      say({ channel, close: true });
    },
  };
}

const complete = Promise.withResolvers<void>();
/** All tables that the page showed first have come. */
export const whenComplete = complete.promise;

function hear(line: WatchLine & { readonly lost?: string; readonly refused?: string }): void {
  const table = tables.get(line.look);
  if (!table) return;
  if (line.lost !== undefined) {
    become("lost", line.lost);
    return;
  }
  become("open");
  if (line.refused !== undefined) Object.assign(table, { refused: line.refused, ready: true });
  if (line.all) {
    const known = table.rows;
    // Rows that are as they were stay the same objects: nothing of them is drawn anew.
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
/** By plain requests first: browsers make whoever fails to open WebSockets wait longer and longer, also when all is well again. */
async function tryAgain(): Promise<void> {
  if (isTrying) return;
  isTrying = true;
  const isWanted = () => !socket && currentSession() !== "";
  while (isWanted()) {
    await pause(RETRY_MS);
    await answerOf("/session", isWanted);
    if (isWanted()) connect();
  }
  isTrying = false;
}

/** Says who we are, and what is shown. */
function greet(): void {
  const session = currentSession();
  if (isGreeted || !session || socket?.readyState !== WebSocket.OPEN) return;
  isGreeted = true;
  say({ session, many: true, about: true });
  become("open");
  tell();
  for (const listener of opened) listener();
  for (const [channel, { open }] of channels) say({ channel, ...open() });
}

/** Also before there is a session, where one is on its way: the two are waited for together. */
export function connect(): void {
  if (socket) {
    greet();
    return;
  }
  const mine = new WebSocket(`${location.origin.replace("http", "ws")}/live`);
  socket = mine;
  isGreeted = false;
  heardAt = performance.now();
  isHeard = false;
  mine.addEventListener("open", greet);
  mine.addEventListener("message", ({ data }) => {
    heardAt = performance.now();
    isHeard = true;
    const message = JSON.parse(String(data));
    if (message.alive) {
      beats = true;
      return;
    }
    if (message.about) {
      // It will, within seconds, and the connection may be dead by then.
      beats = true;
      for (const listener of introduced) listener(message.about);
      return;
    }
    if (message.channel === undefined) for (const line of message.lines ?? [message]) hear(line);
    else channels.get(message.channel)?.hear(message);
  });
  mine.addEventListener("close", ({ code }) => {
    if (socket !== mine) return;
    socket = undefined;
    // Nobody came in.
    if (!currentSession()) return;
    if (isGreeted && code === SESSION_ENDED) {
      dropSession();
      become("ended");
      return;
    }
    become("lost", "the console's process does not answer");
    void tryAgain();
  });
}

/** Whoever comes next finds nothing of what was shown. */
export function disconnect(): void {
  const old = socket;
  socket = undefined;
  old?.close();
  tables.clear();
  for (const listener of introduced) listener(undefined);
}

/** Nobody tells the browser that a cable was pulled, or that the machine has slept. */
setInterval(() => {
  if (!socket || hidden || document.hidden || performance.now() - heardAt < SILENT_MS) return;
  if (!beats && isHeard) return;
  const dead = socket;
  socket = undefined;
  dead.close();
  for (const listener of silenced) listener();
  become("lost", "nothing comes from the console");
  void tryAgain();
}, LISTEN_MS);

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
  // A hidden page is told nothing.
  heardAt = performance.now();
  if (document.hidden) {
    hiding = setTimeout(() => {
      hidden = true;
      tell();
    }, HIDDEN_MS);
  } else if (hidden) {
    hidden = false;
    tell();
  }
});

const tick = (n: number) => n + 1;

function tableOf(look: string): Kept {
  const known = tables.get(look) ?? { rows: new Map(), ready: false, refused: "", users: 0, redraw: new Set() };
  if (look !== "") tables.set(look, known);
  return known;
}

/** Tables of several looks, each followed as long as somebody shows it. */
export function useTopics<const L extends string>(looks: readonly L[]): readonly LiveTable<RowOf<L>>[] {
  const [, draw] = useReducer<number, void>(tick, 0);
  const known = looks.map(tableOf);
  // With the drawing: what is asked for later comes later.
  useLayoutEffect(() => {
    const redraw = () => draw();
    const used = looks.flatMap((look) => (look === "" ? [] : [tableOf(look)]));
    for (const table of used) {
      table.users++;
      table.redraw.add(redraw);
    }
    if (used.length > 0) tellSoon();
    return () => {
      for (const table of used) {
        table.users--;
        table.redraw.delete(redraw);
      }
      if (used.length > 0) tellSoon();
    };
  }, [looks.join()]);
  // The engine sends the rows that its types say.
  return known as unknown as readonly LiveTable<RowOf<L>>[];
}

const nothing: Kept = { rows: new Map(), ready: false, refused: "", users: 0, redraw: new Set() };

/** A look's table; "" for none. */
export function useTopic<const L extends string>(look: L): LiveTable<RowOf<L>> {
  return useTopics([look])[0] ?? (nothing as unknown as LiveTable<RowOf<L>>);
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
