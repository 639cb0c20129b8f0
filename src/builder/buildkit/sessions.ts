/** Client sessions: connections (`POST /session`) on which the client is the gRPC server. */
import type { Duplex } from "node:stream";
import { conflict, notFound } from "../../base/errors.ts";
import { DuplexChannel } from "../../base/grpc/grpc-duplex.ts";

/**
 * A client opens its session concurrently with its build request, so either may arrive first. Over SSH, each is a
 * process that a busy host can take many seconds to start.
 */
const WAIT_MS = 60_000;

export interface SessionOptions {
  readonly id: string;
  /** Stable across builds for the same directory on the same client. */
  readonly sharedKey: string;
  /** "/moby.filesync.v1.FileSync/DiffCopy" and so on. */
  readonly methods: readonly string[];
}

/** Parses the session headers, which are the same for direct and tunneled connections. */
export function sessionOptionsOf(header: (name: string) => string): SessionOptions {
  return {
    id: header("x-docker-expose-session-uuid"),
    sharedKey: header("x-docker-expose-session-sharedkey"),
    methods: header("x-docker-expose-session-grpc-method").split(/,\s*/),
  };
}

export interface BuildSession extends SessionOptions {
  readonly channel: DuplexChannel;
  supports(method: string): boolean;
}

export class Sessions implements Disposable {
  readonly #sessions = new Map<string, BuildSession>();
  readonly #waiting = new Map<string, Set<PromiseWithResolvers<BuildSession>>>();

  /** Throws if a session with this ID exists. Call it before upgrading the connection. */
  check(id: string): void {
    if (this.#sessions.has(id)) throw conflict(`session ${id} already exists`);
  }

  /** Resolves when the client disconnects. */
  async serve(socket: Duplex, options: SessionOptions): Promise<void> {
    const { id } = options;
    this.check(id);
    const channel = new DuplexChannel(socket);
    const known = new Set(options.methods.map((method) => method.toLowerCase()));
    const session: BuildSession = { ...options, channel, supports: (method) => known.has(method.toLowerCase()) };
    this.#sessions.set(id, session);
    await channel.connected;
    for (const waiting of this.#waiting.get(id) ?? []) waiting.resolve(session);
    const gone = Promise.withResolvers<void>();
    if (channel.signal.aborted) gone.resolve();
    else channel.signal.addEventListener("abort", () => gone.resolve(), { once: true });
    await gone.promise;
    this.#sessions.delete(id);
  }

  /**
   * Waits until the named session is connected and responding. The name may have a prefix that distinguishes builds.
   */
  async get(name: string): Promise<BuildSession> {
    const id = /^[^:]*:(.+)$/.exec(name)?.[1] ?? name;
    const waiting = Promise.withResolvers<BuildSession>();
    const known = this.#sessions.get(id);
    void known?.channel.connected.then(() => waiting.resolve(known));
    const others = this.#waiting.get(id) ?? new Set();
    this.#waiting.set(id, others.add(waiting));
    const timer = setTimeout(() => waiting.reject(notFound(`no active session for ${id}`)), WAIT_MS);
    try {
      return await waiting.promise;
    } finally {
      clearTimeout(timer);
      others.delete(waiting);
      if (others.size === 0) this.#waiting.delete(id);
    }
  }

  [Symbol.dispose](): void {
    for (const { channel } of this.#sessions.values()) channel.close();
  }
}
