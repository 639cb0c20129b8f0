/**
 * Terminal sessions in containers on any node. A session belongs to this process rather than to a tab, so it survives a
 * reload or a lost connection, after which its recent output is replayed. When its connection to the engine closes, the
 * engine hangs it up.
 */
import { addAbortSignal, type Duplex } from "node:stream";
import type { Clock } from "../base/time/clock.ts";
import { messageOf, notFound } from "../base/errors.ts";
import { call, hijackConnection, type EngineAddress } from "../base/engine-client.ts";

const SCROLLBACK_BYTES = 256 << 10;
/** How long a session without viewers stays open. */
const DETACHED_TIMEOUT_MS = 60_000;
const MAX_SESSIONS = 32;

/** Runs bash if the container has it, otherwise sh. */
const shellCommand = ["/bin/sh", "-c", "command -v bash >/dev/null 2>&1 && exec bash; exec sh"];

export interface Size {
  readonly width: number;
  readonly height: number;
}

export const SHELL_EXITED = "The shell has exited.";

interface ShellRequest {
  readonly node: string;
  readonly container: string;
  readonly size: Size;
  /** Hangs the shell up when it aborts. */
  readonly until: AbortSignal;
}

export interface Viewer {
  /** Takes raw bytes, sent as base64, because a chunk may end within a character. */
  readonly write: (data: Buffer) => void;
  readonly end: (why: string) => void;
  /** True while the viewer's send buffer is full. */
  readonly isBehind: () => boolean;
  /** Resolves when the viewer has caught up or disconnected. */
  readonly room: () => Promise<void>;
}

interface Session {
  readonly exec: string;
  readonly target: EngineAddress;
  readonly socket: Duplex;
  readonly viewers: Set<Viewer>;
  /** The recent output, which is replayed to each new viewer. */
  kept: Buffer[];
  bytes: number;
  /** Cancels the timer that closes a session without viewers. */
  alone: () => void;
}

export class Terminals {
  readonly #target: EngineAddress;
  readonly #clock: Clock;
  readonly #sessions = new Map<string, Session>();

  constructor(target: EngineAddress, clock: Clock) {
    this.#target = target;
    this.#clock = clock;
  }

  /** Attaches to the named session, creating it if needed. Returns a function that detaches. */
  async join(name: string, request: ShellRequest, viewer: Viewer): Promise<() => void> {
    const session = this.#sessions.get(name) ?? (await this.#create(name, request));
    session.alone();
    session.viewers.add(viewer);
    for (const part of session.kept) viewer.write(part);
    session.socket.resume();
    void this.resize(name, request.size);
    return () => {
      session.viewers.delete(viewer);
      if (session.viewers.size > 0 || session.socket.destroyed) return;
      session.alone = this.#clock.after(DETACHED_TIMEOUT_MS, () => session.socket.destroy());
    };
  }

  has(name: string): boolean {
    return this.#sessions.has(name);
  }

  input(name: string, data: string): void {
    this.#sessions.get(name)?.socket.write(data);
  }

  async resize(name: string, { width, height }: Size): Promise<void> {
    const session = this.#sessions.get(name);
    if (!session) return;
    const path = `/exec/${session.exec}/resize?w=${width}&h=${height}`;
    // Ignore errors: the shell may have exited.
    await call(session.target, { method: "POST", path }).catch(() => {});
  }

  hangUp(name: string): void {
    this.#sessions.get(name)?.socket.destroy();
  }

  close(): void {
    for (const { socket } of this.#sessions.values()) socket.destroy();
  }

  async #create(name: string, { node, container, size, until }: ShellRequest): Promise<Session> {
    const { width, height } = size;
    if (this.#sessions.size >= MAX_SESSIONS) throw notFound(`${MAX_SESSIONS} terminals are open: close one`);
    const target: EngineAddress = node === "" ? this.#target : { kind: "node", via: this.#target, node };
    const io = { AttachStdin: true, AttachStdout: true, AttachStderr: true, Tty: true };
    const { Id } = (await call(target, {
      method: "POST",
      path: `/containers/${encodeURIComponent(container)}/exec`,
      body: { ...io, ConsoleSize: [height, width], Env: ["TERM=xterm-256color"], Cmd: shellCommand },
    })) as { Id: string };
    const body = { Detach: false, Tty: true, ConsoleSize: [height, width] };
    const socket = await hijackConnection(target, { method: "POST", path: `/exec/${Id}/start?hangup=1`, body });
    const session: Session = { exec: Id, target, socket, viewers: new Set(), kept: [], bytes: 0, alone: () => {} };
    this.#sessions.set(name, session);
    socket.on("data", (data: Buffer) => {
      session.kept.push(data);
      session.bytes += data.length;
      while (session.bytes > SCROLLBACK_BYTES) session.bytes -= session.kept.shift()?.length ?? 0;
      broadcast(session, data);
    });
    let why = SHELL_EXITED;
    socket.on("error", (error) => {
      why = messageOf(error);
    });
    socket.on("end", () => socket.destroy());
    socket.on("close", () => {
      session.alone();
      this.#sessions.delete(name);
      for (const viewer of session.viewers) viewer.end(why);
    });
    addAbortSignal(until, socket);
    return session;
  }
}

/**
 * Sends output to the viewers, with backpressure from the newest one. An older viewer that is behind is a connection
 * that the tab has abandoned, so its output is dropped.
 */
function broadcast({ socket, viewers }: Session, data: Buffer): void {
  const latest = [...viewers].at(-1);
  for (const viewer of viewers) if (viewer === latest || !viewer.isBehind()) viewer.write(data);
  if (!latest?.isBehind()) return;
  socket.pause();
  void latest.room().then(() => socket.resume());
}
