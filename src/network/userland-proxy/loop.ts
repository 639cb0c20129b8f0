/**
 * The userland proxy's epoll loop. It accepts clients, connects them to their targets, and copies data until both sides
 * are done. Each event costs two or three system calls and no allocation.
 *
 * For fairness, each direction copies a bounded amount per iteration (pair.ts), and each listener accepts a few clients
 * at a time. Clients above the connection limit wait in the kernel's accept queue.
 */
import { errnoOf, messageOf } from "../../base/errors.ts";
import * as epoll from "../../kernel/sockets/epoll.ts";
import type { NetNs } from "../../kernel/types.ts";
import { proxyHeader } from "./proxy-protocol.ts";
import { pump, ProxiedConnection, type Side } from "./pair.ts";
import type { ProxyTarget, FixedRoute, FromProxyThread, Parting, ToProxyThread } from "./types.ts";

const ACCEPT_BATCH = 32;
/** The limit on pending route requests. Accepting pauses while it is reached. */
const MAX_ROUTE_REQUESTS = 256;
/** The retry delay after `accept` failed for lack of file descriptors or memory. */
const PAUSE_MS = 100;
/** The minimum interval between repeated warnings. */
const WARNING_INTERVAL_MS = 10_000;
const CONNECTION = (epoll.EPOLLIN | epoll.EPOLLOUT | epoll.EPOLLRDHUP | epoll.EPOLLET) >>> 0;

interface Listener {
  readonly id: number;
  readonly fd: number;
  readonly route: FixedRoute | undefined;
  readonly ns: NetNs | undefined;
  readonly maxClients: number;
  /** Open connections, plus clients that wait for a route. */
  open: number;
  /** The listener is not polled until at least this time. */
  pausedUntil: number | undefined;
  readonly mutedUntil: Map<string, number>;
}

interface RouteRequest {
  readonly listener: number;
  readonly client: number;
}

interface LoopOptions {
  /** An eventfd that signals messages to `read`. */
  readonly wake: number;
  readonly read: () => ToProxyThread | undefined;
  readonly post: (message: FromProxyThread) => void;
  /** Wraps a namespace file descriptor and takes ownership of it. */
  readonly namespace: (fd: number) => NetNs;
  readonly held: Uint8Array;
  readonly maxClients: number;
}

export class ProxyLoop {
  readonly #options: LoopOptions;
  readonly #epoll = new epoll.Epoll();
  readonly #sides: (Side | undefined)[] = [];
  /** Listeners by ID and by file descriptor. */
  readonly #listeners = new Map<number, Listener>();
  readonly #listening = new Map<number, Listener>();
  readonly #questions = new Map<number, RouteRequest>();
  /** Sides that used up their quota and have more data. */
  #more = new Set<Side>();
  #open = 0;
  #asked = 0;
  #paused = 0;
  #stopped = false;

  constructor(options: LoopOptions) {
    this.#options = options;
    this.#epoll.add(options.wake, epoll.EPOLLIN);
  }

  /** Runs until it receives a stop message. */
  run(): void {
    const ready = (fd: number, events: number) => this.#ready(fd, events);
    while (!this.#stopped) {
      this.#epoll.wait(this.#more.size > 0 ? 0 : this.#paused > 0 ? PAUSE_MS : -1, ready);
      if (this.#more.size > 0) this.#goOn();
      if (this.#paused > 0) this.#resume();
    }
    this.#epoll[Symbol.dispose]();
  }

  #ready(fd: number, events: number): void {
    const side = this.#sides[fd];
    if (side) {
      this.#progress(side, events);
      return;
    }
    const listener = this.#listening.get(fd);
    if (listener) this.#accept(listener);
    else if (fd === this.#options.wake) {
      epoll.takeWake(fd);
      for (let message = this.#options.read(); message; message = this.#options.read()) {
        try {
          this.#obey(message);
        } catch (error) {
          // One listener's failure must not stop the others.
          if ("id" in message) this.#options.post({ kind: "trouble", id: message.id, error: messageOf(error) });
        }
      }
    }
  }

  #obey(message: ToProxyThread): void {
    switch (message.kind) {
      case "listen":
        this.#listen(message);
        break;
      case "client":
        this.#admit(message.id, message.fd);
        break;
      case "answer":
        this.#answered(message.question, message.route);
        break;
      case "close":
        this.#close(message.id, message.parting);
        break;
      case "stop":
        this.#stopped = true;
    }
  }

  #listen({ id, fd, route, maxClients }: Extract<ToProxyThread, { kind: "listen" }>): void {
    const ns = route?.ns === undefined ? undefined : this.#options.namespace(route.ns);
    const listener: Listener = {
      id,
      fd,
      route,
      ns,
      maxClients,
      open: 0,
      pausedUntil: undefined,
      mutedUntil: new Map(),
    };
    this.#epoll.add(fd, epoll.EPOLLIN);
    this.#listeners.set(id, listener);
    this.#listening.set(fd, listener);
  }

  #accept(listener: Listener): void {
    for (let turn = 0; turn < ACCEPT_BATCH; turn++) {
      if (this.#isFull(listener)) {
        this.#pause(listener, 0);
        return;
      }
      let client: epoll.Accepted | undefined;
      try {
        client = epoll.acceptConnection(listener.fd);
      } catch (error) {
        // The socket has stopped listening and is about to be closed.
        const over = errnoOf(error) === "EINVAL";
        if (!over) this.#trouble(listener.id, error);
        this.#pause(listener, over ? Number.POSITIVE_INFINITY : performance.now() + PAUSE_MS);
        return;
      }
      if (!client) return;
      this.#take(listener, client);
    }
  }

  #admit(id: number, fd: number): void {
    const listener = this.#listeners.get(id);
    const client = listener && epoll.remoteEnd(fd);
    if (client) this.#take(listener, { fd, ...client });
    else epoll.resetAndClose(fd);
  }

  #take(listener: Listener, { fd, ...end }: epoll.Accepted): void {
    this.#options.held[fd] = 1;
    this.#open++;
    listener.open++;
    const { route, ns } = listener;
    if (route) {
      this.#connectUpstream(listener.id, fd, { ...route, preface: route.header && proxyHeader(end, route.header) }, ns);
      return;
    }
    const question = ++this.#asked;
    this.#questions.set(question, { listener: listener.id, client: fd });
    this.#options.post({ kind: "ask", id: listener.id, question, client: end, at: epoll.localEnd(fd) });
  }

  #answered(number: number, route: ProxyTarget | undefined): void {
    const question = this.#questions.get(number);
    if (!question) return;
    this.#questions.delete(number);
    const { listener, client } = question;
    using ns = route?.ns === undefined ? undefined : this.#options.namespace(route.ns);
    if (route && this.#listeners.has(listener)) {
      this.#connectUpstream(listener, client, route, ns);
    } else {
      this.#give(client, "reset");
      this.#left(listener);
    }
  }

  /** Connects a client to its target. If that fails, the client is reset. */
  #connectUpstream(listener: number, client: number, route: ProxyTarget, ns: NetNs | undefined): void {
    let upstream: number | undefined;
    try {
      const begin = () => epoll.beginConnection(route.address, route.port);
      upstream = ns ? ns.run(begin) : begin();
      this.#options.held[upstream] = 1;
      epoll.prepareStream(upstream);
      const pair = new ProxiedConnection(listener, client, upstream, route.preface);
      this.#sides[client] = pair.client;
      this.#sides[upstream] = pair.upstream;
      for (const fd of [client, upstream]) this.#epoll.add(fd, CONNECTION);
    } catch (error) {
      if (errnoOf(error) !== "ECONNREFUSED") this.#trouble(listener, error);
      for (const fd of [client, ...(upstream === undefined ? [] : [upstream])]) {
        this.#sides[fd] = undefined;
        this.#give(fd, "reset");
      }
      this.#left(listener);
    }
  }

  #progress(side: Side, events: number): void {
    // The event may belong to an earlier socket with the same descriptor, so check the socket itself.
    if (events & epoll.EPOLLERR && epoll.hasFailed(side.fd)) {
      this.#end(side.pair, "reset");
      return;
    }
    const over = epoll.EPOLLHUP | epoll.EPOLLERR;
    if (events & (epoll.EPOLLRDHUP | over)) side.closing = true;
    if (events & epoll.EPOLLIN || side.closing) side.readable = true;
    if (events & (epoll.EPOLLOUT | over)) side.writable = true;
    if (side.readable) this.#carry(side);
    if (side.writable && this.#sides[side.fd] === side) this.#carry(side.other);
  }

  #carry(side: Side): void {
    switch (pump(side)) {
      case "waiting":
        break;
      case "more":
        this.#more.add(side);
        break;
      case "over":
        this.#end(side.pair, "linger");
        break;
      case "broken":
        this.#end(side.pair, "reset");
    }
  }

  #goOn(): void {
    const sides = this.#more;
    this.#more = new Set();
    for (const side of sides) if (this.#sides[side.fd] === side) this.#carry(side);
  }

  #end(pair: ProxiedConnection, how: Parting): void {
    for (const { fd } of [pair.client, pair.upstream]) {
      this.#sides[fd] = undefined;
      this.#give(fd, how);
    }
    this.#left(pair.listener);
  }

  #give(fd: number, how: Parting): void {
    this.#options.held[fd] = 0;
    if (how === "reset") epoll.resetAndClose(fd);
    else epoll.close(fd);
  }

  #left(id: number): void {
    this.#open--;
    const listener = this.#listeners.get(id);
    if (listener) listener.open--;
  }

  #isFull({ open, maxClients, route }: Listener): boolean {
    return (
      open >= maxClients ||
      this.#open >= this.#options.maxClients ||
      (!route && this.#questions.size >= MAX_ROUTE_REQUESTS)
    );
  }

  #pause(listener: Listener, until: number): void {
    if (listener.open >= listener.maxClients || this.#open >= this.#options.maxClients) {
      this.#warn(listener, { kind: "full", id: listener.id, open: listener.open });
    }
    this.#epoll.delete(listener.fd);
    listener.pausedUntil = until;
    this.#paused++;
  }

  #resume(): void {
    const now = performance.now();
    for (const listener of this.#listeners.values()) {
      if (listener.pausedUntil === undefined || listener.pausedUntil > now || this.#isFull(listener)) continue;
      listener.pausedUntil = undefined;
      this.#paused--;
      this.#epoll.add(listener.fd, epoll.EPOLLIN);
    }
  }

  #trouble(id: number, error: unknown): void {
    const listener = this.#listeners.get(id);
    if (listener) this.#warn(listener, { kind: "trouble", id, error: messageOf(error) });
  }

  #warn({ mutedUntil }: Listener, message: Extract<FromProxyThread, { kind: "full" | "trouble" }>): void {
    const now = performance.now();
    if (now < (mutedUntil.get(message.kind) ?? 0)) return;
    mutedUntil.set(message.kind, now + WARNING_INTERVAL_MS);
    this.#options.post(message);
  }

  #close(id: number, parting: Parting): void {
    const listener = this.#listeners.get(id);
    if (!listener) return;
    this.#listeners.delete(id);
    this.#listening.delete(listener.fd);
    if (listener.pausedUntil !== undefined) this.#paused--;
    // Closing a descriptor removes it from epoll.
    epoll.close(listener.fd);
    listener.ns?.[Symbol.dispose]();
    if (parting === "linger") return;
    for (const side of this.#sides) if (side?.pair.listener === id) this.#end(side.pair, "reset");
  }
}
