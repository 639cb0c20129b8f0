/** Multiplexes log streams and terminals over a tab's WebSocket. The page chooses each channel's name. */
import type { Clock } from "../base/time/clock.ts";
import { invalid, SkeinError } from "../base/errors.ts";
import type { EngineAddress } from "../base/engine-client.ts";
import { containerLines } from "./container-logs.ts";
import { describeError } from "./error-text.ts";
import type { Role, SignedInUser } from "./roles.ts";
import { recordAudit } from "./audit.ts";
import { serviceLines } from "./service-logs.ts";
import { SHELL_EXITED, type Size, type Terminals } from "./terminals.ts";

const MAX_CHANNELS = 16;
/** The interval at which log lines are sent in batches. */
const BATCH_INTERVAL_MS = 50;
const MAX_LINES = 1_000;
/** The most input that is held for a terminal whose shell is still starting, in characters. */
const MAX_EARLY_INPUT = 1 << 20;

/** The reason with which a channel is aborted when the page closes it, as opposed to losing its connection. */
const CLOSED = "closed";

export interface ChannelOptions {
  readonly target: EngineAddress;
  readonly clock: Clock;
  readonly person: SignedInUser;
  /** Throws if the user lacks the role. */
  readonly check: (needed: Role) => void;
  readonly terminals: Terminals;
  readonly send: (value: unknown) => void;
  readonly isBehind: () => boolean;
  /** Backpressure: resolves when the tab can accept more data. */
  readonly room: (signal: AbortSignal) => Promise<void>;
}

const text = (value: unknown) => (typeof value === "string" ? value : "");
const texts = (value: unknown) => (Array.isArray(value) ? value.filter((item) => typeof item === "string") : []);
/** Validates a terminal's width or height. */
const side = (value: unknown, otherwise: number) =>
  typeof value === "number" && value >= 1 && value <= 1_000 ? Math.floor(value) : otherwise;

export class Channels {
  readonly #options: ChannelOptions;
  readonly #open = new Map<string, AbortController>();
  /** The open channels that are terminals. Only these accept input. */
  readonly #shells = new Set<string>();
  /** What was typed into each terminal whose shell is still starting, and its latest size. */
  readonly #starting = new Map<string, { input: string; size: Size }>();

  constructor(options: ChannelOptions) {
    this.#options = options;
  }

  onMessage(message: Record<string, unknown>): void {
    const channel = text(message.channel);
    const { terminals } = this.#options;
    const size = { width: side(message.width, 80), height: side(message.height, 24) };
    const starting = this.#starting.get(channel);
    if (message.open !== undefined) void this.#openChannel(channel, message, size);
    else if (message.close === true) this.#open.get(channel)?.abort(CLOSED);
    else if (starting && typeof message.input === "string") {
      starting.input = (starting.input + message.input).slice(0, MAX_EARLY_INPUT);
    } else if (starting && message.width !== undefined) starting.size = size;
    else if (!this.#shells.has(channel)) return;
    else if (typeof message.input === "string") terminals.input(this.#scopedName(channel), message.input);
    else if (message.width !== undefined) void terminals.resize(this.#scopedName(channel), size);
  }

  /** Scopes a channel name to the session, so that knowing a name does not give access to another session's shell. */
  #scopedName(channel: string): string {
    return JSON.stringify([this.#options.person.sessionId, channel]);
  }

  close(): void {
    for (const stop of this.#open.values()) stop.abort();
  }

  async #openChannel(
    channel: string,
    message: Record<string, unknown>,
    size: { width: number; height: number },
  ): Promise<void> {
    const { check, send } = this.#options;
    this.#open.get(channel)?.abort();
    const stop = new AbortController();
    this.#open.set(channel, stop);
    try {
      if (channel === "" || this.#open.size > MAX_CHANNELS)
        throw invalid(`at most ${MAX_CHANNELS} logs and terminals in a tab`);
      if (message.open === "logs") {
        check("logs");
        await this.#logs(channel, message, stop.signal);
      } else if (message.open === "terminal") {
        check("admin");
        await this.#terminal(channel, message, size, stop.signal);
      } else throw invalid("open: expected logs or terminal");
      if (!stop.signal.aborted) send({ channel, end: "" });
    } catch (error) {
      const isRefused = error instanceof SkeinError && !["unavailable", "internal"].includes(error.code);
      const end = await describeError(this.#options.target, error);
      if (!stop.signal.aborted) send({ channel, end, ...(!isRefused && { lost: true }) });
    } finally {
      if (this.#open.get(channel) === stop) {
        this.#open.delete(channel);
        this.#shells.delete(channel);
      }
    }
  }

  async #logs(channel: string, message: Record<string, unknown>, signal: AbortSignal): Promise<void> {
    const { clock, isBehind, room, send } = this.#options;
    let waiting: unknown[] = [];
    const flush = () => {
      if (waiting.length > 0) send({ channel, lines: waiting });
      waiting = [];
    };
    const stop = clock.every(BATCH_INTERVAL_MS, flush);
    try {
      for await (const line of this.#lines(message, signal)) {
        waiting.push(line);
        if (waiting.length >= MAX_LINES) flush();
        if (isBehind()) await room(signal);
      }
    } finally {
      stop();
      flush();
    }
  }

  /** Streams the log lines of one container, or of a set of services, nodes and tasks. */
  #lines(message: Record<string, unknown>, signal: AbortSignal): AsyncIterable<unknown> {
    const { target } = this.#options;
    const search = text(message.search);
    const tail = text(message.tail);
    const container = text(message.container);
    const follow = message.follow !== false;
    if (container !== "") {
      const on = text(message.on);
      const address: EngineAddress = on === "" ? target : { kind: "node", via: target, node: on };
      const request = {
        container,
        name: text(message.name) || container,
        node: text(message.host),
        search,
        tail,
        since: text(message.since),
        follow,
      };
      return containerLines(address, request, signal);
    }
    const query = new URLSearchParams({ stdout: "1", stderr: "1", follow: follow ? "1" : "0", removed: "1" });
    for (const name of ["service", "node", "task"]) for (const ref of texts(message[name])) query.append(name, ref);
    for (const name of ["search", "tail", "since"]) if (text(message[name])) query.set(name, text(message[name]));
    return serviceLines(target, query, signal);
  }

  async #terminal(
    channel: string,
    message: Record<string, unknown>,
    size: { width: number; height: number },
    signal: AbortSignal,
  ): Promise<void> {
    const { isBehind, person, room, send, target, terminals } = this.#options;
    const node = text(message.node);
    const container = text(message.container);
    const name = this.#scopedName(channel);
    const ended = Promise.withResolvers<string>();
    const viewer = {
      write: (data: Buffer) => send({ channel, output: data.toString("base64") }),
      end: (why: string) => ended.resolve(why),
      isBehind,
      room: () => room(signal),
    };
    const isNew = !terminals.has(name);
    if (isNew && message.resume === true) throw invalid(SHELL_EXITED);
    const early = { input: "", size };
    this.#starting.set(channel, early);
    const leave = await terminals.join(name, { node, container, size, until: person.ended }, viewer).finally(() => {
      if (this.#starting.get(channel) !== early) return;
      this.#starting.delete(channel);
      this.#shells.add(channel);
      if (early.size !== size) void terminals.resize(name, early.size);
      // A terminal that was closed meanwhile must not run what was typed.
      if (early.input !== "" && !signal.aborted) terminals.input(name, early.input);
    });
    const entry = { type: "container", action: "terminal", id: container, name: text(message.title) || container };
    if (isNew) void recordAudit(target, person, entry);
    signal.addEventListener("abort", () => ended.resolve(""), { once: true });
    if (signal.aborted) ended.resolve("");
    const why = await ended.promise;
    leave();
    if (signal.reason === CLOSED) terminals.hangUp(name);
    if (why !== "" && !signal.aborted) throw invalid(why);
  }
}
