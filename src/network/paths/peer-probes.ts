/**
 * The probes for which a node needs another's help, which it asks for over gossip. Docker nodes
 * do not respond, so there is no result for them.
 */
import { randomInt } from "node:crypto";
import net from "node:net";
import * as z from "zod";
import { messageOf } from "../../base/errors.ts";
import { GOSSIP_PORT } from "../../base/net/tcp-probe.ts";
import { sleep } from "../../base/time/clock.ts";
import type { Gossip } from "../../gossip/types.ts";
import { type DropCounters, readDropCounters, risenCounters } from "../../kernel/drop-counters.ts";
import { currentNetNs } from "../../kernel/netns.ts";
import { listeningSocketIn, tcpConnectIn } from "../../kernel/sockets/socket.ts";
import type { NetNs } from "../../kernel/types.ts";
import type { Core } from "../core.ts";
import { sendProbe } from "../probes/sender.ts";
import { MAX_TOKEN, type TcpExchange } from "../trace/protocol.ts";
import type { PathTarget } from "./targets.ts";

const RESEND_MS = 250;
const SENDS = 6;
const LISTEN_MS = 15_000;
/** The size of a TCP exchange: several full segments even at an MTU of 9000, so that it tests segmentation offload. */
const EXCHANGE_BYTES = 1 << 16;
const EXCHANGE_TIMEOUT_MS = 2_500;
const MAX_CONNECTIONS = 256;
/** The counters in a response are limited, because it must fit into one gossip packet. */
const MAX_COUNTERS = 24;
export const MAX_KNOCKS = 8;

const request = z.union([
  /** Asks the peer to run a temporary TCP echo server at its load balancer endpoint on this network. */
  z.object({ listen: z.string() }),
  /** Asks the peer to "knock": to send a single SYN to each of these ports of the requesting node. */
  z.object({ knock: z.array(z.int().min(1).max(65_535)).max(MAX_KNOCKS), token: z.int().min(1).max(MAX_TOKEN) }),
]);
const message = z.union([
  z.object({ probeRequest: z.number(), request }),
  z.object({ probeResponse: z.number(), counters: z.record(z.string(), z.number()) }),
]);

export interface OverlayEnd {
  readonly ns: NetNs;
  readonly address: string;
}

export class PeerProbes {
  readonly #core: Core;
  readonly #gossip: () => Gossip | undefined;
  readonly #endOn: (networkId: string) => OverlayEnd | undefined;
  readonly #waiting = new Map<number, { readonly node: string; readonly resolve: (counters: DropCounters) => void }>();
  /** The echo servers, by network ID. `counted` returns the drop counters that rose since the server was opened. */
  readonly #listeners = new Map<string, { renew(): void; close(): void; counted(): DropCounters }>();

  constructor(core: Core, gossip: () => Gossip | undefined, endOn: (networkId: string) => OverlayEnd | undefined) {
    this.#core = core;
    this.#gossip = gossip;
    this.#endOn = endOn;
  }

  /** Exchanges data over TCP with a peer through the overlay. Returns undefined if the peer does not take part. */
  async exchange({ node, local, endpoints: [peer], cooperates }: PathTarget): Promise<TcpExchange | undefined> {
    const listen = () => this.#ask(node, { listen: local.networkId });
    const there = cooperates && (await listen());
    const here = this.#counters(local.networkId);
    if (!there || !peer) return undefined;
    let state: TcpExchange["state"] | undefined;
    for (let attempt = 0; attempt < 2 && state !== "ok"; attempt++) {
      const end = this.#endOn(local.networkId);
      state = end && (await this.#echo(end.ns, peer.address));
    }
    if (state === "ok") return { state, here: {}, there: {} };
    // Report a failure only if the peer's daemon still responds. Otherwise the path may not be the cause.
    const after = await listen();
    return (
      state &&
      after && { state, here: risenCounters(here, this.#counters(local.networkId)), there: risenCounters(there, after) }
    );
  }

  /**
   * Asks a peer to send a SYN to these ports of this host, and resolves with whether it did. Each probe carries the
   * index of its port in `ports`.
   */
  async knock(node: string, ports: number[], token: number): Promise<boolean> {
    return (await this.#ask(node, { knock: ports, token })) !== undefined;
  }

  #echo(ns: NetNs, address: string): Promise<TcpExchange["state"]> {
    const socket = tcpConnectIn(ns, address, GOSSIP_PORT);
    let state: TcpExchange["state"] = "unconnected";
    let received = 0;
    const cancel = this.#core.clock.after(EXCHANGE_TIMEOUT_MS, () => setImmediate(() => socket.destroy()));
    socket.on("error", () => {}).on("close", cancel);
    socket.on("connect", () => {
      state = "stalled";
      socket.write(Buffer.alloc(EXCHANGE_BYTES));
    });
    socket.on("data", ({ length }: Buffer) => {
      received += length;
      if (received < EXCHANGE_BYTES) return;
      state = "ok";
      socket.destroy();
    });
    return new Promise((resolve) => socket.on("close", () => resolve(state)));
  }

  async #ask(node: string, body: z.infer<typeof request>): Promise<DropCounters | undefined> {
    const id = randomInt(2 ** 32);
    const { promise, resolve } = Promise.withResolvers<DropCounters>();
    const done = new AbortController();
    this.#waiting.set(id, { node, resolve });
    try {
      for (let sent = 0; sent < SENDS; sent++) {
        this.#send(node, { probeRequest: id, request: body });
        const response = await Promise.race([promise, sleep(this.#core.clock, RESEND_MS, done.signal)]);
        if (response) return response;
      }
      return undefined;
    } finally {
      this.#waiting.delete(id);
      done.abort();
    }
  }

  #send(node: string, body: z.infer<typeof message>): void {
    this.#gossip()?.send(node, Buffer.from(JSON.stringify(body)));
  }

  async receive(payload: Uint8Array, node: string): Promise<void> {
    try {
      const parsed = message.parse(JSON.parse(Buffer.from(payload).toString("utf8")));
      if ("probeResponse" in parsed) {
        const waiting = this.#waiting.get(parsed.probeResponse);
        if (waiting?.node === node) waiting.resolve(parsed.counters);
        return;
      }
      const counters = await this.#serve(parsed.request, node);
      if (counters) this.#send(node, { probeResponse: parsed.probeRequest, counters });
    } catch (error) {
      this.#core.log.debug("failed to take part in a probe", { node, error: messageOf(error) });
    }
  }

  async #serve(body: z.infer<typeof request>, node: string): Promise<DropCounters | undefined> {
    if ("listen" in body) {
      const listener = this.#listeners.get(body.listen) ?? this.#listen(body.listen);
      listener?.renew();
      return listener && Object.fromEntries(Object.entries(listener.counted()).slice(0, MAX_COUNTERS));
    }
    const address = this.#gossip()
      ?.peers()
      .find(({ name }) => name === node)?.address;
    if (address === undefined) return undefined;
    using ns = currentNetNs();
    const options = { token: body.token, timeoutMs: 1, clock: this.#core.clock, signal: new AbortController().signal };
    const probes = body.knock.map((port, index) => ({ index, place: "", protocol: "tcp", address, port }) as const);
    await Promise.all(probes.map((probe) => sendProbe(ns, probe, options)));
    return {};
  }

  #listen(networkId: string) {
    const end = this.#endOn(networkId);
    if (!end) return undefined;
    const sockets = new Set<net.Socket>();
    const before = this.#counters(networkId);
    const server = net.createServer((socket) => {
      sockets.add(socket.on("error", () => {}).on("close", () => sockets.delete(socket)));
      socket.on("data", (chunk) => (socket.bytesRead > EXCHANGE_BYTES ? socket.destroy() : socket.write(chunk)));
    });
    server.maxConnections = MAX_CONNECTIONS;
    // Use the gossip port's number. No service can publish it, so no rule forwards it to an application.
    server.on("error", () => {}).listen({ fd: listeningSocketIn(end.ns, end.address, GOSSIP_PORT).fd });
    let cancel = () => {};
    const listener = {
      counted: () => risenCounters(before, this.#counters(networkId)),
      renew: () => {
        cancel();
        cancel = this.#core.clock.after(LISTEN_MS, listener.close);
      },
      close: () => {
        cancel();
        this.#listeners.delete(networkId);
        server.close();
        for (const socket of sockets) socket.destroy();
      },
    };
    this.#listeners.set(networkId, listener);
    return listener;
  }

  /** Sums the drop counters of the host and of the endpoint's namespace, where TCP counts its own errors. */
  #counters(networkId: string): DropCounters {
    using host = currentNetNs();
    const counters = readDropCounters(host);
    const end = this.#endOn(networkId);
    for (const [name, value] of Object.entries(end ? readDropCounters(end.ns) : {}))
      counters[name] = value + (counters[name] ?? 0);
    return counters;
  }

  /**
   * Closes a network's echo server. Call this when its endpoint is removed, because a socket keeps its namespace alive.
   */
  closeOn(networkId: string): void {
    this.#listeners.get(networkId)?.close();
  }

  close(): void {
    for (const networkId of [...this.#listeners.keys()]) this.closeOn(networkId);
  }
}
