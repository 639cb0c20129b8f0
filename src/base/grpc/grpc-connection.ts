/**
 * A grpc-js client with a watchdog. grpc-js has no handshake deadline and can miss that a connection has closed; its
 * calls then hang or all time out. HTTP/2 pings would not cover the handshake, and Go servers disconnect a client that
 * pings more often than every five minutes, so the watchdog probes with an ordinary call. Any response counts,
 * including UNIMPLEMENTED.
 */
import type { Socket } from "node:net";
import * as grpc from "@grpc/grpc-js";
import { keepAlive } from "../net/keep-alive.ts";
import { afterResponsive } from "../time/responsive-time.ts";
import { withConnectHooks } from "./connect-hook.ts";

const PROBE_PATH = "/grpc.health.v1.Health/Check";
const UNRESPONSIVE = "the server did not respond; the connection was closed";

export interface WatchdogTimeouts {
  /** The server is probed when calls are open and none has succeeded for this long, and immediately when one times out. */
  readonly quietMs: number;
  /** The connection is closed when the probe takes this long. */
  readonly probeMs: number;
  /** The timeouts of calls do not count this process's own stalls. The server is then sent no deadline. */
  readonly discountStalls?: boolean;
}

/** Whether a call failed because the watchdog closed its connection. */
export const isUnresponsive = (error: unknown): boolean =>
  error instanceof Error && "details" in error && error.details === UNRESPONSIVE;

/** Timers that do not keep the process alive. */
const background = {
  after(ms: number, fn: () => void): () => void {
    const timer = setTimeout(fn, ms).unref();
    return () => clearTimeout(timer);
  },
};

/** Cancels a call after `ms` like a gRPC deadline, but does not count the time in which this process was stalled. */
export function expireResponsively(call: grpc.Call, ms: number): void {
  const expire = () =>
    call.call?.cancelWithStatus(grpc.status.DEADLINE_EXCEEDED, `Deadline exceeded after ${ms / 1000}s`);
  call.on("status", afterResponsive(background, ms, expire));
}

export class WatchedConnection {
  readonly raw: grpc.Client;
  readonly #timeouts: WatchdogTimeouts;
  readonly #onDead: (everResponded: boolean) => void;
  readonly #calls = new Set<grpc.Call>();
  readonly #sockets = new Set<Socket>();
  #responded = false;
  #respondedRecently = false;
  #cancelCheck: (() => void) | undefined;
  #cancelProbe: (() => void) | undefined;
  #state: "open" | "draining" | "closed" = "open";

  /** `onDead` is called before the open calls fail with UNAVAILABLE. */
  constructor(
    address: string,
    credentials: grpc.ChannelCredentials,
    options: grpc.ClientOptions,
    timeouts: WatchdogTimeouts,
    onDead: (everResponded: boolean) => void,
  ) {
    this.#timeouts = timeouts;
    this.#onDead = onDead;
    const dialled = (socket: Socket) => {
      if (this.#state === "closed") socket.destroy();
      this.#sockets.add(keepAlive(socket));
      socket.once("close", () => this.#sockets.delete(socket));
    };
    const observed = withConnectHooks(credentials, { dialled });
    // With the shared subchannel pool, the client that replaces this one would get the same dead connection.
    this.raw = new grpc.Client(address, observed, { ...options, "grpc.use_local_subchannel_pool": 1 });
  }

  get isReady(): boolean {
    return this.raw.getChannel().getConnectivityState(false) === grpc.connectivityState.READY;
  }

  watch(call: grpc.Call): void {
    this.#calls.add(call);
    call.on("status", ({ code }: grpc.StatusObject) => {
      this.#calls.delete(call);
      if (code === grpc.status.OK) this.#onResponse();
      if (this.#state === "draining" && this.#calls.size === 0) this.#shutDown();
      // While a reconnection attempt hangs, every call fails immediately with the error of the attempt before.
      else if (code === grpc.status.DEADLINE_EXCEEDED || (code === grpc.status.UNAVAILABLE && !this.isReady)) {
        this.probe();
      }
    });
    this.#scheduleCheck();
  }

  /** Probes whether the connection is dead, unless a probe is already in progress. */
  probe(): void {
    if (this.#cancelProbe || this.#state === "closed") return;
    const same = (bytes: Buffer) => bytes;
    const metadata = new grpc.Metadata({ waitForReady: true });
    const cancelTimer = afterResponsive(background, this.#timeouts.probeMs, () => this.#giveUp());
    const call = this.raw.makeUnaryRequest(PROBE_PATH, same, same, Buffer.alloc(0), metadata, () => {
      cancelTimer();
      this.#cancelProbe = undefined;
      this.#responded = true;
    });
    this.#cancelProbe = () => {
      cancelTimer();
      call.cancel();
    };
  }

  /** Closes gracefully: calls that have reached the server run to completion, still under the watchdog. */
  close(): void {
    if (this.#state !== "open") return;
    if (this.#calls.size > 0 && this.isReady) this.#state = "draining";
    else this.#shutDown();
  }

  #onResponse(): void {
    this.#responded = true;
    this.#respondedRecently = true;
    this.#cancelProbe?.();
  }

  #scheduleCheck(): void {
    this.#cancelCheck ??= background.after(this.#timeouts.quietMs, () => {
      this.#cancelCheck = undefined;
      const quiet = !this.#respondedRecently;
      this.#respondedRecently = false;
      if (this.#calls.size === 0) return;
      if (quiet) this.probe();
      this.#scheduleCheck();
    });
  }

  #giveUp(): void {
    if (this.#state === "open") this.#onDead(this.#responded);
    // This private interface is needed because `cancel()` cannot fail a call with UNAVAILABLE.
    for (const call of [...this.#calls]) call.call?.cancelWithStatus(grpc.status.UNAVAILABLE, UNRESPONSIVE);
    this.#shutDown();
    for (const socket of this.#sockets) socket.destroy();
  }

  #shutDown(): void {
    if (this.#state === "closed") return;
    this.#state = "closed";
    this.#cancelCheck?.();
    this.#cancelProbe?.();
    this.raw.close();
    // grpc-js closes gracefully, which never completes with an unresponsive server, and forgets a socket in its handshake.
    if (this.#sockets.size === 0) return;
    afterResponsive(background, this.#timeouts.probeMs, () => {
      for (const socket of this.#sockets) socket.destroy();
    });
  }
}
