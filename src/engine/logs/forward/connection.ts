/** A connection to a log receiver, whatever its kind. */
import dgram from "node:dgram";
import { lookup } from "node:dns/promises";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import net from "node:net";
import { setImmediate as breathe, setTimeout as sleep } from "node:timers/promises";
import tls from "node:tls";
import { deferred } from "../../../base/async.ts";
import { errnoOf } from "../../../base/errors.ts";
import { keepAlive } from "../../../base/net/keep-alive.ts";
import { connectUnixDatagrams } from "../../../kernel/sockets/unixgram.ts";
import type { LogPacket, LogReceiver, TlsOptions } from "./types.ts";

const CONNECT_MS = 10_000;
/** So long a receiver may take to confirm, ms. */
const CONFIRM_MS = 30_000;
/** Datagrams in a row, before others have their turn and the receiver a moment. */
const BURST = 32;
const FULL_MS = 5;

export interface ReceiverLink extends Disposable {
  /** Resolves when the packet has left us, or is confirmed; gives how many datagrams were too large for their way. */
  send(packet: LogPacket): Promise<number>;
  /** Aborted when the connection ends. */
  readonly lost: AbortSignal;
}

export async function openLink(target: LogReceiver, signal: AbortSignal): Promise<ReceiverLink> {
  const patience = AbortSignal.any([signal, AbortSignal.timeout(CONNECT_MS)]);
  if (target.kind === "udp") return udpLink(target, patience);
  if (target.kind === "tcp") return streamLink(await tcpSocket(target, patience));
  let refusal: unknown;
  for (const type of target.types) {
    try {
      if (type === "datagram") return unixDatagramLink(target.path, signal);
      return streamLink(await connected(net.connect({ path: target.path }), "connect", patience));
    } catch (error) {
      refusal = error;
      // The socket is of the other type.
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
  let heard: Buffer = Buffer.alloc(0);
  let listen: (() => void) | undefined;
  socket.on("error", (error) => end.abort(error));
  socket.on("close", () => end.abort(new Error("the receiver has closed the connection")));
  socket.on("end", () => end.abort(new Error("the receiver has closed the connection")));
  socket.on("data", (data) => {
    // Who has not been asked has nothing to say.
    if (!listen) return;
    heard = Buffer.concat([heard, data]);
    listen();
  });
  /** As the work, but fails with the connection. */
  const whileOpen = async (work: Promise<void>): Promise<void> => {
    const over = deferred<never>();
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
    async send({ parts, confirmed, confirmMs = CONFIRM_MS }) {
      const answer = deferred<void>();
      heard = Buffer.alloc(0);
      listen = confirmed && (() => confirmed(heard) && answer.resolve());
      const written = deferred<void>();
      socket.write(Buffer.concat(parts), (error) => (error ? written.reject(error) : written.resolve()));
      await whileOpen(written.promise);
      if (confirmed) await withinMs(confirmMs, whileOpen(answer.promise));
      return 0;
    },
    [Symbol.dispose]() {
      // What was written is still sent.
      socket.end();
      socket.unref();
      setTimeout(() => socket.destroy(), 1_000).unref();
    },
  };
}

/** Rejects when the work takes longer. */
export async function withinMs<T>(ms: number, work: Promise<T>): Promise<T> {
  const timer = new AbortController();
  const late = sleep(ms, undefined, { signal: timer.signal, ref: false }).then(() => {
    throw new Error(`the receiver does not answer within ${ms} ms`);
  });
  try {
    return await Promise.race([work, late]);
  } finally {
    timer.abort();
    late.catch(() => {});
  }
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
        // A host that is there and has no such receiver says so.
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
    // It is told of when something is sent.
    lost: new AbortController().signal,
    async send({ parts }) {
      let large = 0;
      for (const [index, part] of parts.entries()) {
        for (let error = refusal(part); error !== undefined; error = refusal(part)) {
          if (error === "EMSGSIZE") {
            large++;
            break;
          }
          await sleep(FULL_MS, undefined, { signal });
        }
        if (index % BURST === BURST - 1) await breathe();
      }
      return large;
    },
    [Symbol.dispose]: () => socket[Symbol.dispose](),
  };

  /** Why it was not taken, where the receiver is still there. */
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
