/**
 * One WebSocket per tab, which carries all that moves: HTTP/1.1 allows a browser six streams per host, and the seventh tab
 * would never load. Its first message is the session; then it says which looks it shows. Each is a stream of the engine, read
 * only as fast as the tab takes it: the engine gathers meanwhile.
 */
import type { WebSocket } from "ws";
import { type Clock, sleep } from "../base/time/clock.ts";
import { messageOf, SkeinError } from "../base/errors.ts";
import { Channels } from "./channels.ts";
import { lines, type EngineAddress } from "./client.ts";
import { checkRole, type Authenticator } from "./routes.ts";
import { aboutFor, type ConsoleUser, type Role } from "./roles.ts";
import type { Terminals } from "./terminals.ts";

const SESSION_MS = 5_000;
const RETRY_MS = 1_000;
/** How soon a node that did not answer is asked again. */
const AWAY_MS = 15_000;
const MAX_LOOKS = 64;
/** Bytes that may wait for a tab. */
const HIGH = 1 << 20;
/** How often a tab's person is looked at again: a session ends, or its rights change, while a tab is open. */
const AGAIN_MS = 10_000;
/**
 * While much happens, changes of all tables go in one message, eight times a second. After a quiet time the first few go at once: one
 * event changes several tables, each a moment after the other, and somebody waits for the last.
 */
const GATHER_MS = 125;
const AT_ONCE = 5;
/** So often a page that shows something hears from us: a quiet swarm is not a dead connection. */
const ALIVE_MS = 2_000;
/** Close codes that the page knows: no session, and nonsense. */
const ENDED = 4401;
const NONSENSE = 4400;
const CHANGED = 4409;

export interface LiveOptions {
  readonly target: EngineAddress;
  readonly clock: Clock;
  readonly gate: Authenticator;
  /** Who the tab is, by what its first message said; undefined: nobody, or nobody any more. */
  readonly personOf: (said: string) => ConsoleUser | undefined;
  readonly terminals: Terminals;
  /** Where published ports are reached from the browser; "": at the node's own address. */
  readonly nodeAddress: string;
}

export function serveTab(socket: WebSocket, options: LiveOptions): void {
  const { target, clock, gate, nodeAddress, personOf, terminals } = options;
  const shown = new Map<string, AbortController>();
  let channels: Channels | undefined;
  let cancel = clock.after(SESSION_MS, () => socket.close(ENDED, "no session"));
  const send = (value: unknown) => {
    if (socket.readyState === socket.OPEN) socket.send(JSON.stringify(value));
  };

  const isBehind = () => socket.bufferedAmount > HIGH;
  const room = async (signal: AbortSignal) => {
    while (isBehind() && !signal.aborted) await sleep(clock, 50, signal).catch(() => {});
  };

  /** A page that was loaded before this process began may know no messages of several lines. */
  let takesMany = false;
  let waiting: unknown[] = [];
  /** When the messages up to now would all have gone at the slow pace. */
  let paidUntil = Number.NEGATIVE_INFINITY;
  let cancelTelling: (() => void) | undefined;
  const flush = () => {
    cancelTelling?.();
    cancelTelling = undefined;
    const lines = waiting;
    waiting = [];
    paidUntil = Math.max(paidUntil, clock.steady()) + GATHER_MS;
    if (takesMany && lines.length > 1) send({ lines });
    else for (const line of lines) send(line);
  };
  const tell = (line: object) => {
    waiting.push(line);
    // Somebody waits for a whole table.
    const wait = paidUntil - AT_ONCE * GATHER_MS - clock.steady();
    if (!takesMany || "all" in line || wait < 0) flush();
    else cancelTelling ??= clock.after(Math.max(1, wait), flush);
  };

  /** `asksAbout`: who this is, and what they may do, is to be said at once. */
  function begin(said: string, asksAbout: boolean): void {
    const person = personOf(said);
    cancel();
    if (!person) {
      socket.close(ENDED, "no session");
      return;
    }
    const check = (needed: Role) => checkRole(gate, person, needed);
    channels = new Channels({ target, clock, person, check, terminals, send, isBehind, room });
    if (asksAbout) send({ about: aboutFor(person, nodeAddress) });
    cancel = clock.every(AGAIN_MS, () => {
      const now = personOf(said);
      if (!now) socket.close(ENDED, "the session has ended");
      // It comes again at once, as who it is now.
      else if (now.role !== person.role) socket.close(CHANGED, "other rights");
    });
  }

  /** `usage@NODE` and `traffic:SERVICE@NODE` are that node's own looks. */
  async function follow(look: string, signal: AbortSignal): Promise<void> {
    const [, own = look, node] = /^(load|usage|containers|traffic:[^@]+)@([^@]+)$/.exec(look) ?? [];
    const place: EngineAddress = node === undefined ? target : { kind: "node", via: target, node };
    while (!signal.aborted) {
      try {
        for await (const line of lines(place, `/skein/v1/watch?${new URLSearchParams({ look: own })}`, signal)) {
          tell({ ...(line as object), look });
          await room(signal);
        }
      } catch (error) {
        if (signal.aborted) return;
        if (node !== undefined) {
          // One node that is away, or runs another engine, is no lost connection.
          send({ look, refused: messageOf(error) });
          await sleep(clock, AWAY_MS, signal).catch(() => {});
          continue;
        }
        const isRefused = error instanceof SkeinError && error.code !== "unavailable";
        send({ look, [isRefused ? "refused" : "lost"]: messageOf(error) });
        if (isRefused) return;
      }
      if (!signal.aborted) send({ look, lost: "the engine has ended the stream" });
      await sleep(clock, RETRY_MS, signal).catch(() => {});
    }
  }

  function show(looks: readonly string[]): void {
    for (const [look, stop] of shown) {
      if (looks.includes(look)) continue;
      stop.abort();
      shown.delete(look);
    }
    for (const look of looks) {
      if (shown.has(look)) continue;
      const stop = new AbortController();
      shown.set(look, stop);
      void follow(look, stop.signal);
    }
  }

  const stopBeating = clock.every(ALIVE_MS, () => {
    if (shown.size > 0) send({ alive: true });
  });
  socket.on("message", (data) => {
    const said = parse(String(data));
    if (!channels) {
      takesMany = said.many === true;
      begin(typeof said.session === "string" ? said.session : "", said.about === true);
      return;
    }
    if (said.channel !== undefined) {
      channels.hear(said);
      return;
    }
    const looks = said.looks;
    if (!Array.isArray(looks) || looks.length > MAX_LOOKS || !looks.every((look) => typeof look === "string")) {
      socket.close(NONSENSE, "expected looks");
      return;
    }
    show(looks);
  });
  socket.on("error", () => {});
  socket.on("close", () => {
    cancel();
    stopBeating();
    cancelTelling?.();
    show([]);
    channels?.close();
  });
}

function parse(text: string): Record<string, unknown> {
  try {
    const value: unknown = JSON.parse(text);
    return typeof value === "object" && value !== null ? { ...value } : {};
  } catch {
    return {};
  }
}
