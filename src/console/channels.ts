/** What a tab has open beside its tables: logs and terminals, each by a name that the page gave. */
import type { Clock } from "../base/time/clock.ts";
import { invalid, messageOf } from "../base/errors.ts";
import { lines, type EngineAddress } from "./client.ts";
import { containerLines } from "./container-logs.ts";
import type { ConsoleUser, Role } from "./roles.ts";
import { record } from "./audit.ts";
import type { Terminals } from "./terminals.ts";

const MAX = 16;
/** Lines that come together travel together. */
const GATHER_MS = 50;
const MAX_LINES = 1_000;

export interface ChannelOptions {
  readonly target: EngineAddress;
  readonly clock: Clock;
  readonly person: ConsoleUser;
  /** Throws where the person may not. */
  readonly check: (needed: Role) => void;
  readonly terminals: Terminals;
  readonly send: (value: unknown) => void;
  readonly isBehind: () => boolean;
  /** Resolves when the tab takes more. */
  readonly room: (signal: AbortSignal) => Promise<void>;
}

const text = (value: unknown) => (typeof value === "string" ? value : "");
const texts = (value: unknown) => (Array.isArray(value) ? value.filter((one) => typeof one === "string") : []);
const side = (value: unknown, otherwise: number) =>
  typeof value === "number" && value >= 1 && value <= 1_000 ? Math.floor(value) : otherwise;

export class Channels {
  readonly #options: ChannelOptions;
  readonly #open = new Map<string, AbortController>();
  /** Those of them that are terminals: input is for nothing else. */
  readonly #shells = new Set<string>();

  constructor(options: ChannelOptions) {
    this.#options = options;
  }

  hear(said: Record<string, unknown>): void {
    const channel = text(said.channel);
    const { terminals } = this.#options;
    const size = { width: side(said.width, 80), height: side(said.height, 24) };
    if (said.open !== undefined) void this.#begin(channel, said, size);
    else if (said.close === true) this.#open.get(channel)?.abort();
    else if (!this.#shells.has(channel)) return;
    else if (typeof said.input === "string") terminals.input(this.#mine(channel), said.input);
    else if (said.width !== undefined) void terminals.resize(this.#mine(channel), size);
  }

  /** The page gives the names: nobody comes into another person's shell by knowing one. */
  #mine(channel: string): string {
    return JSON.stringify([this.#options.person.name, channel]);
  }

  close(): void {
    for (const stop of this.#open.values()) stop.abort();
  }

  async #begin(channel: string, said: Record<string, unknown>, size: { width: number; height: number }): Promise<void> {
    const { check, send } = this.#options;
    this.#open.get(channel)?.abort();
    const stop = new AbortController();
    this.#open.set(channel, stop);
    try {
      if (channel === "" || this.#open.size > MAX) throw invalid(`at most ${MAX} logs and terminals in a tab`);
      if (said.open === "logs") {
        check("logs");
        await this.#logs(channel, said, stop.signal);
      } else if (said.open === "terminal") {
        check("own");
        await this.#terminal(channel, said, size, stop.signal);
      } else throw invalid("open: logs or terminal");
      if (!stop.signal.aborted) send({ channel, end: "" });
    } catch (error) {
      if (!stop.signal.aborted) send({ channel, end: messageOf(error) });
    } finally {
      if (this.#open.get(channel) === stop) {
        this.#open.delete(channel);
        this.#shells.delete(channel);
      }
    }
  }

  async #logs(channel: string, said: Record<string, unknown>, signal: AbortSignal): Promise<void> {
    const { clock, isBehind, room, send } = this.#options;
    let waiting: unknown[] = [];
    const flush = () => {
      if (waiting.length > 0) send({ channel, lines: waiting });
      waiting = [];
    };
    const stop = clock.every(GATHER_MS, flush);
    try {
      for await (const line of this.#lines(said, signal)) {
        waiting.push(line);
        if (waiting.length >= MAX_LINES) flush();
        if (isBehind()) await room(signal);
      }
    } finally {
      stop();
      flush();
    }
  }

  /** Of one container, or of services, nodes and tasks. */
  #lines(said: Record<string, unknown>, signal: AbortSignal): AsyncIterable<unknown> {
    const { target } = this.#options;
    const [search, tail, container] = [text(said.search), text(said.tail), text(said.container)];
    const follow = said.follow !== false;
    if (container !== "") {
      const on = text(said.on);
      const place: EngineAddress = on === "" ? target : { kind: "node", via: target, node: on };
      const wanted = { container, name: text(said.name) || container, node: text(said.host), search, tail, follow };
      return containerLines(place, wanted, signal);
    }
    const query = new URLSearchParams({ stdout: "1", stderr: "1", follow: follow ? "1" : "0" });
    for (const name of ["service", "node", "task"]) for (const ref of texts(said[name])) query.append(name, ref);
    for (const name of ["search", "tail", "since"]) if (text(said[name])) query.set(name, text(said[name]));
    return lines(target, `/skein/v1/logs?${query}`, signal);
  }

  async #terminal(
    channel: string,
    said: Record<string, unknown>,
    size: { width: number; height: number },
    signal: AbortSignal,
  ): Promise<void> {
    const { isBehind, person, room, send, target, terminals } = this.#options;
    const [node, container, name] = [text(said.node), text(said.container), this.#mine(channel)];
    const ended = Promise.withResolvers<string>();
    const viewer = {
      write: (data: Buffer) => send({ channel, output: data.toString("base64") }),
      end: (why: string) => ended.resolve(why),
      isBehind,
      room: () => room(signal),
    };
    const isNew = !terminals.has(name);
    const leave = await terminals.join(name, node, container, size, viewer);
    this.#shells.add(channel);
    const deed = { type: "container", action: "terminal", id: container, name: text(said.title) || container };
    if (isNew) void record(target, person, deed);
    signal.addEventListener("abort", () => ended.resolve(""), { once: true });
    if (signal.aborted) ended.resolve("");
    const why = await ended.promise;
    leave();
    if (why !== "" && !signal.aborted) throw invalid(why);
  }
}
