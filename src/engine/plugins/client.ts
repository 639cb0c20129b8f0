/** Docker's plugin transport: JSON by POST. Calls are not idempotent, so only a failed connect is retried. */
import { once } from "node:events";
import { type IncomingMessage, request } from "node:http";
import { connect, isIP, type Socket } from "node:net";
import { type ConnectionOptions, connect as connectTls } from "node:tls";
import { isObject } from "../../base/collections/object.ts";
import { messageOf, SkeinError } from "../../base/errors.ts";
import { str, struct } from "../../base/go-json.ts";
import { Backoff } from "../../base/time/backoff.ts";
import { type Clock, timeLimit } from "../../base/time/clock.ts";
import { retryOnError } from "../../base/time/repeat.ts";

export type PluginAddress =
  | { readonly path: string }
  | { readonly host: string; readonly port: number; readonly tls: ConnectionOptions | undefined };

/** The request was not sent, so it had no effect. */
export class PluginUnreachable extends SkeinError {
  constructor(message: string) {
    super("internal", message);
  }
}

/** The plugin answered with an error. After any other failure, it is unknown what the plugin has done. */
export class PluginRefusal extends SkeinError {
  constructor(message: string) {
    super("internal", message);
  }
}

const MEDIA_TYPE = "application/vnd.docker.plugins.v1.2+json";
/** As long as Docker waits for a plugin that is missing or does not listen. */
export const CONNECT_TIMEOUT_MS = 15_000;
export const connectBackoff = { firstMs: 50, maxMs: 1_000 };
const MAX_RESPONSE = 64 * 1024 * 1024;
const MAX_MESSAGE = 2_000;
const failure = struct({ Err: str });

export interface PluginEndpoint {
  readonly name: string;
  /** Called for each attempt to connect. Throws while the plugin has no address. */
  readonly address: () => PluginAddress;
  readonly clock: Clock;
  /** Aborts all calls to the plugin. */
  readonly signal: AbortSignal;
}

export async function dialPlugin(address: PluginAddress, signal: AbortSignal): Promise<Socket> {
  const tls = "tls" in address && address.tls;
  const socket = tls
    ? connectTls({ ...address, ...tls, ...(!isIP(address.host) && { servername: address.host }) })
    : connect(address);
  // An error after the connect is reported by the request.
  socket.on("error", () => {});
  try {
    await once(socket, tls ? "secureConnect" : "connect", { signal });
    return socket;
  } catch (error) {
    socket.destroy();
    throw error;
  }
}

async function dialPatiently({ name, address, clock, signal }: PluginEndpoint): Promise<Socket> {
  using limit = timeLimit(clock, CONNECT_TIMEOUT_MS, signal);
  const backoff = new Backoff(clock, connectBackoff);
  let reason = "the connection timed out";
  return await retryOnError(() => dialPlugin(address(), limit.signal), {
    clock,
    signal: limit.signal,
    delayMs: () => backoff.next(),
    shouldRetry: () => !limit.signal.aborted,
    onRetry: (error) => {
      reason = messageOf(error);
    },
  }).catch(() => {
    throw new PluginUnreachable(`plugin ${name} is not reachable: ${reason}`);
  });
}

async function post(socket: Socket, method: string, body: object, signal: AbortSignal) {
  const text = `${JSON.stringify(body)}\n`;
  const headers = {
    Host: "plugin.moby.localhost",
    Accept: MEDIA_TYPE,
    "Content-Type": MEDIA_TYPE,
    "Content-Length": Buffer.byteLength(text),
  };
  const response = await new Promise<IncomingMessage>((resolve, reject) =>
    request({ method: "POST", path: `/${method}`, headers, signal, createConnection: () => socket }, resolve)
      .on("error", reject)
      .end(text),
  );
  let answer = "";
  for await (const chunk of response.setEncoding("utf8")) {
    answer += chunk;
    if (answer.length > MAX_RESPONSE) throw new Error(`its response exceeds ${MAX_RESPONSE} bytes`);
  }
  return { status: response.statusCode, answer };
}

function objectIn(text: string): unknown {
  try {
    const value: unknown = JSON.parse(text);
    return isObject(value) || value === null ? { ...value } : undefined;
  } catch {
    return undefined;
  }
}

/**
 * Calls a method such as "VolumeDriver.Mount", and decodes the response. A call that times out is not retried, because
 * it may have had its effect.
 */
export async function callPlugin<T>(
  plugin: PluginEndpoint,
  method: string,
  body: object,
  decode: (value: unknown, path: string) => T,
  timeoutMs: number,
): Promise<T> {
  const socket = await dialPatiently(plugin);
  using limit = timeLimit(plugin.clock, timeoutMs, plugin.signal);
  try {
    const { status, answer } = await post(socket, method, body, limit.signal);
    const document = objectIn(answer);
    const error = failure(document, "").Err || (status === 200 ? "" : answer.trim() || `status ${status}`);
    if (error !== "") throw new PluginRefusal(`${method}: ${error.slice(0, MAX_MESSAGE)}`);
    if (document === undefined) throw new Error("its response is not a JSON object");
    return decode(document, "");
  } catch (error) {
    if (error instanceof PluginRefusal) throw error;
    const reason = limit.signal.aborted ? `no response within ${timeoutMs / 1000} s` : messageOf(error);
    throw new SkeinError("internal", `${method}: plugin ${plugin.name}: ${reason}`);
  } finally {
    socket.destroy();
  }
}
