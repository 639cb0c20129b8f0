/**
 * Terminals in containers, on any node. A session is this process's, not the tab's: a reload or a lost connection does it no
 * harm, and the last of what it wrote is shown again.
 */
import type { Duplex } from "node:stream";
import type { Clock } from "../base/time/clock.ts";
import { messageOf, notFound } from "../base/errors.ts";
import { call, hijack, type EngineAddress } from "./client.ts";

const KEPT_BYTES = 256 << 10;
/** A session that nobody looks at any more ends after this. */
const ALONE_MS = 60_000;
const MAX = 32;

/** bash where there is one; the container's own shell else. */
const shellCommand = ["/bin/sh", "-c", "command -v bash >/dev/null 2>&1 && exec bash; exec sh"];

export interface Size {
  readonly width: number;
  readonly height: number;
}

export interface Viewer {
  /** Base64: a character may be cut anywhere. */
  readonly write: (data: Buffer) => void;
  readonly end: (why: string) => void;
  /** It has not taken what was written. */
  readonly isBehind: () => boolean;
  /** Resolves when it is not behind any more, or has gone. */
  readonly room: () => Promise<void>;
}

interface Session {
  readonly exec: string;
  readonly target: EngineAddress;
  readonly socket: Duplex;
  readonly viewers: Set<Viewer>;
  kept: Buffer[];
  bytes: number;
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

  /** Goes on with the session of that name, or begins it. The returned function leaves it. */
  async join(name: string, node: string, container: string, size: Size, viewer: Viewer): Promise<() => void> {
    const session = this.#sessions.get(name) ?? (await this.#begin(name, node, container, size));
    session.alone();
    session.viewers.add(viewer);
    for (const part of session.kept) viewer.write(part);
    session.socket.resume();
    void this.resize(name, size);
    return () => {
      session.viewers.delete(viewer);
      if (session.viewers.size > 0 || session.socket.destroyed) return;
      session.alone = this.#clock.after(ALONE_MS, () => session.socket.destroy());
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
    // It may have ended meanwhile.
    await call(session.target, { method: "POST", path }).catch(() => {});
  }

  close(): void {
    for (const { socket } of this.#sessions.values()) socket.destroy();
  }

  async #begin(name: string, node: string, container: string, { width, height }: Size): Promise<Session> {
    if (this.#sessions.size >= MAX) throw notFound(`${MAX} terminals are open: close one`);
    const target: EngineAddress = node === "" ? this.#target : { kind: "node", via: this.#target, node };
    const io = { AttachStdin: true, AttachStdout: true, AttachStderr: true, Tty: true };
    const { Id } = (await call(target, {
      method: "POST",
      path: `/containers/${encodeURIComponent(container)}/exec`,
      body: { ...io, ConsoleSize: [height, width], Env: ["TERM=xterm-256color"], Cmd: shellCommand },
    })) as { Id: string };
    const body = { Detach: false, Tty: true, ConsoleSize: [height, width] };
    const socket = await hijack(target, { method: "POST", path: `/exec/${Id}/start`, body });
    const session: Session = { exec: Id, target, socket, viewers: new Set(), kept: [], bytes: 0, alone: () => {} };
    this.#sessions.set(name, session);
    socket.on("data", (data: Buffer) => {
      session.kept.push(data);
      session.bytes += data.length;
      while (session.bytes > KEPT_BYTES) session.bytes -= session.kept.shift()?.length ?? 0;
      show(session, data);
    });
    let why = "The shell has ended.";
    socket.on("error", (error) => {
      why = messageOf(error);
    });
    socket.on("end", () => socket.destroy());
    socket.on("close", () => {
      session.alone();
      this.#sessions.delete(name);
      for (const viewer of session.viewers) viewer.end(why);
    });
    return session;
  }
}

/**
 * The shell waits for its latest viewer, as for a slow terminal. An earlier one that is behind is a connection that the tab has
 * given up: it is not waited for, nor is anything kept for it.
 */
function show({ socket, viewers }: Session, data: Buffer): void {
  const latest = [...viewers].at(-1);
  for (const viewer of viewers) if (viewer === latest || !viewer.isBehind()) viewer.write(data);
  if (!latest?.isBehind()) return;
  socket.pause();
  void latest.room().then(() => socket.resume());
}
