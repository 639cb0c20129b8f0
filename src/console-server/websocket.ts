/**
 * Serves one WebSocket per tab, which multiplexes all live data. Separate streams would exhaust a browser's six
 * HTTP/1.1 connections per host. The tab first sends its session token and then the topics it displays. Each topic is a
 * watch stream of the engine, read with backpressure from the tab; the engine coalesces changes meanwhile.
 */
import type { WebSocket } from "ws";
import { isObject, parseJsonIfValid } from "../base/collections/object.ts";
import { type EngineAddress, lines } from "../base/engine-client.ts";
import { messageOf, SkeinError } from "../base/errors.ts";
import { type Clock, sleep } from "../base/time/clock.ts";
import { pollUntil } from "../base/time/repeat.ts";
import { Channels } from "./channels.ts";
import { replacerFor } from "./redact.ts";
import { aboutFor, ROLE_CHANGED, type Role, type SignedInUser } from "./roles.ts";
import { type Authenticator, checkRole } from "./routes.ts";
import type { Terminals } from "./terminals.ts";

const AUTH_TIMEOUT_MS = 5_000;
const RETRY_MS = 1_000;
/** The retry interval for an unreachable node. */
const NODE_RETRY_MS = 15_000;
const MAX_TOPICS = 64;
/** The high-water mark of a tab's send buffer, in bytes. */
const HIGH_WATER_MARK = 1 << 20;
/** Responses have no backpressure, so a tab that keeps sending with this much unread is disconnected. */
const MAX_UNREAD_BYTES = 32 << 20;
/**
 * Under load, updates of all topics are batched into eight messages per second. After an idle period a burst of `BURST`
 * messages is sent immediately, because one event changes several topics in quick succession and the user waits for the
 * last.
 */
const BATCH_INTERVAL_MS = 125;
const BURST = 5;
/** The heartbeat interval, which lets the page distinguish an idle swarm from a dead connection. */
const HEARTBEAT_INTERVAL_MS = 2_000;
/** WebSocket close codes. */
const CLOSE_NO_SESSION = 4401;
const CLOSE_BAD_MESSAGE = 4400;
const CLOSE_ROLE_CHANGED = 4409;

export interface LiveOptions {
  readonly target: EngineAddress;
  readonly clock: Clock;
  readonly gate: Authenticator;
  /** Identifies the user by the token in the first message. Returns undefined without a valid session. */
  readonly personOf: (received: string) => SignedInUser | undefined;
  readonly terminals: Terminals;
  /** The address for links to published ports; "" selects the node's address. */
  readonly nodeAddress: string;
}

export function serveTab(socket: WebSocket, options: LiveOptions): void {
  const { target, clock, gate, nodeAddress, personOf, terminals } = options;
  const subscriptions = new Map<string, AbortController>();
  let channels: Channels | undefined;
  let user: SignedInUser | undefined;
  let cancel = clock.after(AUTH_TIMEOUT_MS, () => socket.close(CLOSE_NO_SESSION, "no session"));
  let replacer = replacerFor(undefined);
  const sendText = (text: string) => {
    if (socket.readyState === socket.OPEN) socket.send(text);
  };
  const send = (value: unknown) => sendText(JSON.stringify(value, replacer));

  const isBehind = () => socket.bufferedAmount > HIGH_WATER_MARK;
  const drained = async (signal: AbortSignal) => {
    await pollUntil(() => !isBehind(), { clock, delayMs: 50, signal }).catch(() => {});
  };

  let waiting: string[] = [];
  /** Rate limiter state: the time at which all messages so far would have been sent at the sustained rate. */
  let paidUntil = Number.NEGATIVE_INFINITY;
  let cancelFlush: (() => void) | undefined;
  const flush = () => {
    cancelFlush?.();
    cancelFlush = undefined;
    const lines = waiting;
    waiting = [];
    paidUntil = Math.max(paidUntil, clock.steady()) + BATCH_INTERVAL_MS;
    if (lines.length > 1) sendText(`{"lines":[${lines.join(",")}]}`);
    else for (const line of lines) sendText(line);
  };
  const enqueue = (line: object) => {
    // Serialize now, because a line from a node may not be serializable. An error here fails only the line's topic,
    // whereas one in the flush timer would end the process.
    waiting.push(JSON.stringify(line, replacer));
    // Never delay a snapshot, because the page is waiting for it.
    const wait = paidUntil - BURST * BATCH_INTERVAL_MS - clock.steady();
    if ("all" in line || wait < 0) flush();
    else cancelFlush ??= clock.after(Math.max(1, wait), flush);
  };

  /** Authenticates the tab. If `wantsAbout` is set, sends it the user's name and role. */
  function authenticate(received: string, wantsAbout: boolean): void {
    const person = personOf(received);
    cancel();
    if (!person) {
      socket.close(CLOSE_NO_SESSION, "no session");
      return;
    }
    replacer = replacerFor(person);
    const check = (needed: Role) => checkRole(gate, person, needed);
    channels = new Channels({ target, clock, person, check, terminals, send, isBehind, room: drained });
    user = person;
    if (wantsAbout) send({ about: { ...aboutFor(person, nodeAddress), sessionId: person.sessionId } });
    const end = () => {
      // After a change of role, the page reconnects immediately.
      if (person.ended.reason === ROLE_CHANGED) socket.close(CLOSE_ROLE_CHANGED, ROLE_CHANGED);
      else socket.close(CLOSE_NO_SESSION, "the session has ended");
      // Do not wait for the tab to confirm.
      release();
    };
    person.ended.addEventListener("abort", end);
    cancel = () => person.ended.removeEventListener("abort", end);
  }

  /** Relays a topic to the tab, reconnecting as needed. Topics such as `usage@NODE` are watched on that node. */
  async function follow(topic: string, signal: AbortSignal): Promise<void> {
    const [, local = topic, node] = /^(load|usage|containers|traffic:[^@]+)@([^@]+)$/.exec(topic) ?? [];
    const place: EngineAddress = node === undefined ? target : { kind: "node", via: target, node };
    while (!signal.aborted) {
      try {
        for await (const line of lines(place, `/skein/v1/watch?${new URLSearchParams({ topic: local })}`, signal)) {
          enqueue({ ...(node === undefined ? (line as object) : tableFields(line)), topic });
          await drained(signal);
        }
      } catch (error) {
        if (signal.aborted) return;
        if (node !== undefined) {
          // A node that is down or runs Docker Engine does not mean that the console lost its connection.
          send({ topic, refused: messageOf(error) });
          await sleep(clock, NODE_RETRY_MS, signal).catch(() => {});
          continue;
        }
        const isRefused = error instanceof SkeinError && error.code !== "unavailable";
        send({ topic, [isRefused ? "refused" : "lost"]: messageOf(error) });
        if (isRefused) return;
      }
      if (!signal.aborted) send({ topic, lost: "the engine closed the stream" });
      await sleep(clock, RETRY_MS, signal).catch(() => {});
    }
  }

  function subscribe(topics: readonly string[]): void {
    for (const [topic, stop] of subscriptions) {
      if (topics.includes(topic)) continue;
      stop.abort();
      subscriptions.delete(topic);
    }
    for (const topic of topics) {
      if (subscriptions.has(topic)) continue;
      const stop = new AbortController();
      subscriptions.set(topic, stop);
      void follow(topic, stop.signal);
    }
  }

  const stopHeartbeat = clock.every(HEARTBEAT_INTERVAL_MS, () => {
    if (subscriptions.size > 0) send({ alive: true });
  });
  for (const event of ["message", "ping"]) {
    socket.on(event, () => {
      if (socket.bufferedAmount > MAX_UNREAD_BYTES) socket.terminate();
    });
  }
  socket.on("message", (data) => {
    if (socket.readyState !== socket.OPEN) return;
    const received = parse(String(data));
    if (!channels) {
      authenticate(typeof received.session === "string" ? received.session : "", received.about === true);
      return;
    }
    if (received.active === true) {
      user?.noteActivity();
      return;
    }
    if (received.channel !== undefined) {
      channels.onMessage(received);
      return;
    }
    const topics = received.topics;
    if (!Array.isArray(topics) || topics.length > MAX_TOPICS || !topics.every((topic) => typeof topic === "string")) {
      socket.close(CLOSE_BAD_MESSAGE, "expected a list of topics");
      return;
    }
    subscribe(topics);
  });
  socket.on("error", () => {});
  socket.on("close", release);

  function release(): void {
    cancel();
    stopHeartbeat();
    cancelFlush?.();
    subscribe([]);
    channels?.close();
  }
}

/**
 * Keeps only the fields of a table update in a node's line. With other fields, a node could write to the page's
 * terminals, logs and other topics.
 */
const tableFields = (line: unknown): object =>
  Object.fromEntries(
    Object.entries(isObject(line) ? line : {}).filter(([key]) => ["at", "all", "set", "gone"].includes(key)),
  );

function parse(text: string): Record<string, unknown> {
  const value = parseJsonIfValid(text);
  return typeof value === "object" && value !== null ? { ...value } : {};
}
