/** Connections to log receivers over TCP, TLS, UDP and Unix sockets. */
import dgram from "node:dgram";
import { lookup } from "node:dns/promises";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import net from "node:net";
import { setImmediate as breathe, setTimeout as sleep } from "node:timers/promises";
import tls from "node:tls";
import { errnoOf } from "../../../base/errors.ts";
import { keepAlive } from "../../../base/net/keep-alive.ts";
import { systemClock } from "../../../base/time/clock.ts";
import { connectUnixDatagrams } from "../../../kernel/sockets/unixgram.ts";
import type { LogPacket, LogReceiver, TlsOptions } from "./types.ts";

const CONNECT_TIMEOUT_MS = 10_000;
/** Default timeout for a receiver's acknowledgement. */
const ACK_TIMEOUT_MS = 30_000;
/** Number of datagrams sent before yielding to the event loop, which also lets the receiver catch up. */
const BURST = 32;
const EAGAIN_RETRY_MS = 5;

export interface ReceiverLink extends Disposable {
  /**
   * Resolves when the packet is written or, if required, acknowledged. Returns the number of datagrams dropped as too
   * large.
   */
  send(packet: LogPacket): Promise<number>;
  /** Aborted when the connection ends. */
  readonly lost: AbortSignal;
}

export async function openLink(target: LogReceiver, signal: AbortSignal): Promise<ReceiverLink> {
  const timeout = AbortSignal.any([signal, AbortSignal.timeout(CONNECT_TIMEOUT_MS)]);
  if (target.kind === "udp") return udpLink(target, timeout);
  if (target.kind === "tcp") return streamLink(await tcpSocket(target, timeout));
  let refusal: unknown;
  for (const type of target.types) {
    try {
      if (type === "datagram") return unixDatagramLink(target.path, signal);
      return streamLink(await connected(net.connect({ path: target.path }), "connect", timeout));
    } catch (error) {
      refusal = error;
      // EPROTOTYPE means that the socket has the other type (stream or datagram), which is tried next.
      if (errnoOf(error) !== "EPROTOTYPE") throw error;
    }
  }
  throw refusal;
}

async function connected<S extends net.Socket>(socket: S, event: string, signal: AbortSignal): Promise<S> {
  try {
    await once(socket, event, { signal });
    return keepAlive(socket);
  } catch (error) {
    socket.destroy();
    throw error;
  }
}

function tcpSocket(
  { host, port, tls: options }: LogReceiver & { kind: "tcp" },
  signal: AbortSignal,
): Promise<net.Socket> {
  if (!options) return connected(net.connect({ host, port }), "connect", signal);
  return connected(tls.connect({ host, port, ...tlsSettings(options, host) }), "secureConnect", signal);
}

function tlsSettings({ ca, cert, key, skipVerify }: TlsOptions, host: string): tls.ConnectionOptions {
  return {
    ca: [...tls.getCACertificates("system"), ...(ca ? [readFileSync(ca, "utf8")] : [])],
    ...(cert && { cert: readFileSync(cert) }),
    ...(key && { key: readFileSync(key) }),
    rejectUnauthorized: !skipVerify,
    ...(net.isIP(host) === 0 && { servername: host }),
  };
}

function streamLink(socket: net.Socket): ReceiverLink {
  const end = new AbortController();
  let received: Buffer = Buffer.alloc(0);
  let listen: (() => void) | undefined;
  socket.on("error", (error) => end.abort(error));
  socket.on("close", () => end.abort(new Error("the receiver has closed the connection")));
  socket.on("end", () => end.abort(new Error("the receiver has closed the connection")));
  socket.on("data", (data: Buffer) => {
    // Ignore data unless an acknowledgement is expected.
    if (!listen) return;
    received = Buffer.concat([received, data]);
    listen();
  });
  /** Waits for `work`, but rejects if the connection is lost. */
  const whileOpen = async (work: Promise<void>): Promise<void> => {
    const over = Promise.withResolvers<never>();
    const fail = () => over.reject(end.signal.reason);
    if (end.signal.aborted) fail();
    end.signal.addEventListener("abort", fail);
    try {
      await Promise.race([work, over.promise]);
    } finally {
      end.signal.removeEventListener("abort", fail);
    }
  };
  return {
    lost: end.signal,
    async send({ parts, confirmed, confirmMs = ACK_TIMEOUT_MS }) {
      const ack = Promise.withResolvers<void>();
      received = Buffer.alloc(0);
      listen = confirmed && (() => confirmed(received) && ack.resolve());
      const written = Promise.withResolvers<void>();
      socket.write(Buffer.concat(parts), (error) => (error ? written.reject(error) : written.resolve()));
      await whileOpen(written.promise);
      if (confirmed) await withinMs(confirmMs, whileOpen(ack.promise));
      return 0;
    },
    [Symbol.dispose]() {
      // `end` still flushes what was written.
      socket.end();
      socket.unref();
      setTimeout(() => socket.destroy(), 1_000).unref();
    },
  };
}

/** Rejects if `work` takes longer than `ms`. */
export async function withinMs<T>(ms: number, work: Promise<T>): Promise<T> {
  const late = Promise.withResolvers<never>();
  const cancel = systemClock.after(ms, () => late.reject(new Error(`the receiver did not respond within ${ms} ms`)));
  return await Promise.race([work, late.promise]).finally(cancel);
}

async function udpLink({ host, port }: LogReceiver & { kind: "udp" }, signal: AbortSignal): Promise<ReceiverLink> {
  const { address, family } = await lookup(host);
  const socket = dgram.createSocket(family === 6 ? "udp6" : "udp4");
  const end = new AbortController();
  socket.on("error", (error) => end.abort(error));
  try {
    socket.connect(port, address);
    await once(socket, "connect", { signal });
  } catch (error) {
    socket.close();
    throw error;
  }
  return {
    lost: end.signal,
    async send({ parts }) {
      let large = 0;
      for (const [index, part] of parts.entries()) {
        // An ICMP port unreachable for an earlier datagram arrives as a socket error.
        end.signal.throwIfAborted();
        const error = await new Promise<Error | null>((resolve) => socket.send(part, resolve));
        if (errnoOf(error) === "EMSGSIZE") large++;
        else if (error) throw error;
        if (index % BURST === BURST - 1) await breathe();
      }
      return large;
    },
    [Symbol.dispose]: () => void socket.close(),
  };
}

function unixDatagramLink(path: string, signal: AbortSignal): ReceiverLink {
  const socket = connectUnixDatagrams(path);
  return {
    // A lost receiver is only detected by the next send.
    lost: new AbortController().signal,
    async send({ parts }) {
      let large = 0;
      for (const [index, part] of parts.entries()) {
        for (let error = refusal(part); error !== undefined; error = refusal(part)) {
          if (error === "EMSGSIZE") {
            large++;
            break;
          }
          await sleep(EAGAIN_RETRY_MS, undefined, { signal });
        }
        if (index % BURST === BURST - 1) await breathe();
      }
      return large;
    },
    [Symbol.dispose]: () => socket[Symbol.dispose](),
  };

  /** Sends a datagram. Returns the error code if it was rejected although the receiver still exists. */
  function refusal(part: Buffer): string | undefined {
    try {
      socket.send(part);
      return undefined;
    } catch (error) {
      const code = errnoOf(error);
      if (code !== "EAGAIN" && code !== "EMSGSIZE") throw error;
      return code;
    }
  }
}
