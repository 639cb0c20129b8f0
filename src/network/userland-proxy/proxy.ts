/**
 * The userland proxy runs in a worker thread, so that proxied traffic never blocks the daemon's event loop. The thread
 * costs memory and most listeners never get a client, so it starts with the first client, which is handed over with its
 * listener. If the thread dies, its connections are reset and a new thread takes over the listeners.
 */
import { readFileSync } from "node:fs";
import net from "node:net";
import { MessageChannel, type MessagePort, Worker } from "node:worker_threads";
import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import * as epoll from "../../kernel/sockets/epoll.ts";
import { descriptorOf } from "../../kernel/sockets/socket.ts";
import type {
  ProxyThreadData,
  ProxyTarget,
  ProxyEndpoint,
  FixedRoute,
  FromProxyThread,
  Parting,
  ToProxyThread,
} from "./types.ts";

/** The limit on concurrent connections per listener. */
export const MAX_CLIENTS = 10_000;

/** The delay before a failed thread is replaced, since the cause may persist. */
const RESTART_MS = 100;

interface ListenOptions {
  /** A non-blocking listening socket. The proxy takes ownership. */
  readonly fd: number;
  /** A fixed target, or a function that picks one per client. Undefined resets the client. */
  readonly route: FixedRoute | ((client: ProxyEndpoint, at: ProxyEndpoint) => ProxyTarget | undefined);
  readonly maxClients?: number | undefined;
  readonly log: Logger;
}

export interface ProxiedListener {
  /** Stops accepting. The port can be bound again immediately. */
  close(parting: Parting): void;
}

interface Listener extends ListenOptions {
  readonly id: number;
  /** Accepts the first client, after which the thread takes over the socket. */
  sleeping: net.Server | undefined;
}

export class UserlandProxy {
  readonly #listeners = new Map<number, Listener>();
  readonly #maxClients: number;
  readonly #limit: number;
  #thread: { readonly port: MessagePort; readonly wake: number; readonly worker: Worker } | undefined;
  #next = 0;

  constructor() {
    // Each connection needs two file descriptors, and at least half of the limit is left for other uses.
    this.#limit = descriptorLimit();
    this.#maxClients = Math.max(16, this.#limit >> 2);
  }

  listen(options: ListenOptions): ProxiedListener {
    const id = ++this.#next;
    epoll.prepareStream(options.fd);
    const listener: Listener = { ...options, id, sleeping: undefined };
    this.#listeners.set(id, listener);
    if (this.#thread) this.#send(handOver(listener));
    else this.#sleep(listener);
    return {
      close: (parting) => {
        if (!this.#listeners.delete(id)) return;
        // Stop listening before the thread is notified, so that the port's next user need not wait.
        epoll.endListening(options.fd);
        if (listener.sleeping) {
          this.#stopSleeping(listener);
          epoll.close(options.fd);
          if ("ns" in options.route && options.route.ns !== undefined) epoll.close(options.route.ns);
        } else this.#send({ kind: "close", id, parting });
      },
    };
  }

  #sleep(listener: Listener): void {
    const server = net.createServer({ pauseOnConnect: true });
    listener.sleeping = server;
    server.on("error", (error) =>
      listener.log.warn("failed to accept connections on a published port", { error: messageOf(error) }),
    );
    server.on("connection", (client) => {
      const fd = descriptorOf(client);
      const copy = fd === undefined ? undefined : epoll.duplicate(fd);
      if (copy === undefined) client.resetAndDestroy();
      // If the descriptor was duplicated, this does not close the connection.
      else client.destroy();
      if (listener.sleeping) {
        this.#stopSleeping(listener);
        if (this.#thread) this.#send(handOver(listener));
        else this.#start();
      }
      if (copy !== undefined) this.#send({ kind: "client", id: listener.id, fd: copy });
    });
    server.listen({ fd: epoll.duplicate(listener.fd) }, epoll.BACKLOG);
    server.unref();
  }

  #stopSleeping(listener: Listener): void {
    listener.sleeping?.close();
    listener.sleeping = undefined;
  }

  /** Simulates a failure of the thread, for tests. */
  async fail(): Promise<void> {
    const { worker, wake } = this.#thread ?? {};
    if (!worker || !wake) return;
    const ended = worker.terminate();
    epoll.wake(wake);
    await ended;
  }

  #start(): void {
    const { port1: port, port2 } = new MessageChannel();
    const wake = epoll.eventfd();
    const held = new Uint8Array(new SharedArrayBuffer(this.#limit));
    const data: ProxyThreadData = { wake, port: port2, held, maxClients: this.#maxClients };
    // The thread's entry point is next to this file, or next to the bundle.
    const file = import.meta.url.endsWith(".ts") ? "./thread.ts" : "./proxy-thread.js";
    const worker = new Worker(new URL(file, import.meta.url), {
      name: "userland-proxy",
      workerData: data,
      transferList: [port2],
      // The worker closes descriptors that the main thread opened, so Node must not track them.
      trackUnmanagedFds: false,
      resourceLimits: { maxYoungGenerationSizeMb: 2, maxOldGenerationSizeMb: 128, stackSizeMb: 1 },
    });
    const thread = { port, wake, worker };
    this.#thread = thread;
    port.on("message", (message: FromProxyThread) => this.#hear(message));
    worker.on("error", (error) => this.#log()?.error("userland proxy thread failed", { error: messageOf(error) }));
    const stop = () => this.#send({ kind: "stop" });
    worker.on("exit", () => {
      process.off("exit", stop);
      port.close();
      epoll.close(wake);
      if (this.#thread === thread) this.#thread = undefined;
      for (let fd = held.indexOf(1); fd >= 0; fd = held.indexOf(1, fd + 1)) epoll.resetAndClose(fd);
      const again = () => this.#awake().length > 0 && !this.#thread && this.#start();
      setTimeout(again, RESTART_MS).unref();
    });
    // The thread blocks in epoll and would keep the process from exiting.
    process.once("exit", stop);
    port.unref();
    worker.unref();
    for (const listener of this.#awake()) this.#send(handOver(listener));
  }

  #awake(): Listener[] {
    return [...this.#listeners.values()].filter(({ sleeping }) => !sleeping);
  }

  #send(message: ToProxyThread): void {
    if (!this.#thread) return;
    this.#thread.port.postMessage(message);
    epoll.wake(this.#thread.wake);
  }

  #hear(message: FromProxyThread): void {
    const listener = this.#listeners.get(message.id);
    switch (message.kind) {
      case "ask":
        this.#send({ kind: "answer", question: message.question, route: listener && routeOf(listener, message) });
        break;
      case "full":
        listener?.log.warn("userland proxy reached its connection limit; new clients wait", { open: message.open });
        break;
      case "trouble":
        listener?.log.warn("failed to proxy a connection", { error: message.error });
    }
  }

  #log(): Logger | undefined {
    return this.#listeners.values().next().value?.log;
  }
}

function handOver({ id, fd, route, maxClients = MAX_CLIENTS }: Listener): ToProxyThread {
  return { kind: "listen", id, fd, route: typeof route === "function" ? undefined : route, maxClients };
}

function routeOf(
  { route, log }: Listener,
  { client, at }: Extract<FromProxyThread, { kind: "ask" }>,
): ProxyTarget | undefined {
  try {
    return typeof route === "function" ? route(client, at) : undefined;
  } catch (error) {
    log.warn("failed to proxy a connection", { error: messageOf(error) });
    return undefined;
  }
}

/** Returns this process's file descriptor limit. */
function descriptorLimit(): number {
  const found = /^Max open files\s+(\d+)/m.exec(readFileSync("/proc/self/limits", "utf8"))?.[1];
  return Math.min(Number(found ?? 1024), 1 << 20);
}

let shared: UserlandProxy | undefined;

/** Returns the process-wide instance. */
export function userlandProxy(): UserlandProxy {
  shared ??= new UserlandProxy();
  return shared;
}
