/**
 * The embedded DNS server of one sandbox: the sockets around `resolveQuery` and the forwarder. It listens on 127.0.0.11
 * inside the sandbox, on ephemeral ports; `nft-redirect.ts` redirects port 53 to them.
 */
import type dgram from "node:dgram";
import type net from "node:net";
import { errnoOf, messageOf } from "../../../base/errors.ts";
import { tcpListenerIn, udpSocketIn } from "../../../kernel/sockets/socket.ts";
import { resolveQuery } from "./answer.ts";
import { DnsForwarder } from "./forwarder.ts";
import { Framer, frame } from "./framing.ts";
import { RESOLVER_ADDRESS } from "./nft-redirect.ts";
import type { AnswerOptions, Resolver, ResolverOptions, ResolverStats, Upstream } from "./types.ts";
import { queryUpstream } from "./upstream.ts";
import type { ResolverPorts } from "../../state.ts";

/** The idle timeout of TCP connections. */
const IDLE_MS = 10_000;
const MAX_CONNECTIONS = 256;
/** The limit on concurrent queries per connection. Reading pauses above it (backpressure). */
const MAX_PIPELINED = 64;

export async function startResolver(options: ResolverOptions): Promise<Resolver> {
  const { ns, ports } = options;
  const udp = await onPort((port) => udpSocketIn(ns, RESOLVER_ADDRESS, port), ports?.udp);
  try {
    return new Server(options, udp, await onPort((port) => tcpListenerIn(ns, RESOLVER_ADDRESS, port), ports?.tcp));
  } catch (error) {
    udp.close();
    throw error;
  }
}

/** Binds the preferred port, or falls back to an ephemeral one. */
async function onPort<T>(open: (port: number) => Promise<T>, preferred = 0): Promise<T> {
  try {
    return await open(preferred);
  } catch (error) {
    if (preferred === 0 || errnoOf(error) !== "EADDRINUSE") throw error;
    return await open(0);
  }
}

class Server implements Resolver {
  readonly ports: ResolverPorts;
  #options: ResolverOptions;
  #udp: dgram.Socket;
  #tcp: net.Server;
  #forwarder: DnsForwarder;
  #answering: AnswerOptions;
  #connections = new Set<net.Socket>();
  #queries = 0;
  #closed = false;

  constructor(options: ResolverOptions, udp: dgram.Socket, tcp: net.Server) {
    this.#options = options;
    this.#answering = {
      ...(options.ttl !== undefined && { ttl: options.ttl }),
      ...(options.ndots !== undefined && { ndots: options.ndots }),
    };
    this.#udp = udp;
    this.#tcp = tcp;
    this.#forwarder = new DnsForwarder(
      (upstream, query, transport, signal) => queryUpstream(upstream, query, transport, options.ns, signal),
      options.log,
      options.clock,
    );
    this.#forwarder.setUpstreams(options.upstreams);
    const address = tcp.address();
    this.ports = { udp: udp.address().port, tcp: typeof address === "object" && address ? address.port : 0 };
    udp.on("message", (query, from) => this.#onDatagram(query, from));
    udp.on("error", (error) => options.log.warn("resolver socket failed", { error: messageOf(error) }));
    tcp.on("connection", (socket) => this.#onConnection(socket));
    tcp.on("error", (error) => options.log.warn("resolver listener failed", { error: messageOf(error) }));
  }

  setUpstreams(upstreams: readonly Upstream[]): void {
    this.#forwarder.setUpstreams(upstreams);
  }

  readonly forward = (query: Buffer): Promise<Buffer> => this.#forwarder.forward(query, "udp");

  #forward(query: Buffer, transport: "udp" | "tcp"): Promise<Buffer> {
    const upstream = () => this.#forwarder.forward(query, transport);
    return this.#options.intercept?.(query, upstream) ?? upstream();
  }

  stats(): ResolverStats {
    const { forwarded, failed, pending } = this.#forwarder;
    return { queries: this.#queries, forwarded, failed, pending };
  }

  #onDatagram(query: Buffer, from: dgram.RemoteInfo): void {
    this.#queries++;
    const result = resolveQuery(query, this.#options.view, this.#answering);
    if (result.kind === "reply") {
      this.#udp.send(result.message, from.port, from.address);
    } else if (result.kind === "forward") {
      void this.#forward(query, "udp").then((message) => {
        if (!this.#closed) this.#udp.send(message, from.port, from.address);
      });
    }
  }

  #onConnection(socket: net.Socket): void {
    if (this.#connections.size >= MAX_CONNECTIONS) {
      socket.destroy();
      return;
    }
    this.#connections.add(socket);
    socket.on("close", () => this.#connections.delete(socket));
    socket.on("error", () => socket.destroy());
    socket.setTimeout(IDLE_MS, () => socket.destroy());
    socket.setNoDelay(true);
    const framer = new Framer();
    let waiting = 0;
    let ended = false;
    const finished = () => {
      waiting--;
      if (socket.isPaused() && waiting < MAX_PIPELINED) socket.resume();
      if (ended && waiting === 0) socket.end();
    };
    socket.on("data", (chunk: Buffer) => {
      for (const query of framer.push(chunk)) {
        waiting++;
        void this.#answerTcp(query)
          .then((message) => message && socket.writable && socket.write(frame(message)))
          .finally(finished);
      }
      if (waiting >= MAX_PIPELINED) socket.pause();
    });
    // The client may half-close and still wait for responses.
    socket.on("end", () => {
      ended = true;
      if (waiting === 0) socket.end();
    });
  }

  async #answerTcp(query: Buffer): Promise<Buffer | undefined> {
    this.#queries++;
    const result = resolveQuery(query, this.#options.view, { ...this.#answering, transport: "tcp" });
    switch (result.kind) {
      case "reply":
        return result.message;
      case "forward":
        return this.#forward(query, "tcp");
      case "drop":
        return undefined;
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    this.#forwarder.close();
    for (const socket of this.#connections) socket.destroy();
    await Promise.all([
      new Promise<void>((resolve) => this.#udp.close(() => resolve())),
      new Promise<void>((resolve) => this.#tcp.close(() => resolve())),
    ]);
  }
}
