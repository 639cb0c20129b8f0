/** Sends one HTTP request to a registry or another server, with redirects and an idle timeout. */
import type { LookupAddress } from "node:dns";
import { request as httpRequest, type IncomingMessage, type OutgoingHttpHeaders } from "node:http";
import { request as httpsRequest } from "node:https";
import type { Readable } from "node:stream";
import { messageOf } from "../../base/errors.ts";
import { agentFor, explainProxy } from "./agents.ts";
import { explainTls } from "./certificates.ts";
import { lookupWith, resolveHost } from "./resolver.ts";
import { readLimited } from "../../base/budget.ts";

/** A server that sends nothing for this long is considered hung. */
const IDLE_TIMEOUT_MS = 60_000;
/** For name resolution, TCP, a proxy's tunnel and the TLS handshake together. */
const CONNECT_TIMEOUT_MS = 30_000;
/** Node abandons an address for the next one after this time. Its default, 250 ms, is less than a distant host's round trip. */
const ADDRESS_TIMEOUT_MS = 1_500;
const MAX_REDIRECTS = 10;
const MAX_BODY = 8 * 1024 * 1024;

export interface Response {
  /** The final URL, after redirects. */
  readonly url: URL;
  readonly status: number;
  readonly headers: IncomingMessage["headers"];
  readonly body: IncomingMessage;
}

export interface RequestOptions {
  readonly method?: string;
  readonly headers?: OutgoingHttpHeaders;
  /** A function must return a fresh stream on each call, because the request may be resent. */
  readonly body?: string | Uint8Array | (() => Readable);
  readonly signal?: AbortSignal;
  /** Skips the verification of the server's certificate, for insecure registries. */
  readonly insecure?: boolean;
  /** Connect to these addresses of the URL's host instead of resolving it. */
  readonly addresses?: readonly LookupAddress[];
  /** Follow redirects from HTTPS to plain HTTP. */
  readonly allowsDowngrade?: boolean;
  /** The Authorization header for the target of a redirect to another host. */
  readonly authorizeRedirect?: (url: URL) => Promise<string | undefined>;
  readonly connectTimeoutMs?: number;
}

export async function sendToRegistry(url: URL, options: RequestOptions = {}, redirects = 0): Promise<Response> {
  const response = await sendOnce(url, options);
  const location = response.headers.location;
  if (![301, 302, 303, 307, 308].includes(response.status) || location === undefined) return response;
  response.body.resume();
  if (redirects >= MAX_REDIRECTS) throw new Error(`${url.origin} redirects too often`);
  const next = new URL(location, url);
  const isDowngrade = url.protocol === "https:" && next.protocol === "http:";
  if (!["https:", "http:"].includes(next.protocol) || (isDowngrade && !options.allowsDowngrade)) {
    throw new Error(`${url.origin} redirects from ${url.protocol.slice(0, -1)} to ${next.protocol}`);
  }
  const { addresses, ...rest } = options;
  const headers = { ...options.headers };
  // The credentials are for the registry only, not for redirect targets.
  if (next.host !== url.host || isDowngrade) delete headers.authorization;
  const authorization = await options.authorizeRedirect?.(next);
  if (authorization) headers.authorization = authorization;
  const pinned = addresses && next.hostname === url.hostname && { addresses };
  return await sendToRegistry(next, { ...rest, ...pinned, headers }, redirects + 1);
}

const timeoutError = (message: string): Error => Object.assign(new Error(message), { code: "ETIMEDOUT" });

function sendOnce(url: URL, options: RequestOptions): Promise<Response> {
  const { method = "GET", headers = {}, body, signal, insecure = false, addresses } = options;
  const { connectTimeoutMs = CONNECT_TIMEOUT_MS } = options;
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const agent = agentFor(url, insecure);
    const settings = {
      method,
      headers: { "user-agent": "skein", ...headers },
      // Without this, Node applies the agent's short idle timeout while it connects.
      timeout: IDLE_TIMEOUT_MS,
      lookup: lookupWith(async (name) => (name === url.hostname && addresses) || (await resolveHost(name))),
      autoSelectFamily: true,
      autoSelectFamilyAttemptTimeout: ADDRESS_TIMEOUT_MS,
      ...(signal ? { signal } : {}),
      ...(agent ? { agent } : {}),
    };
    const call = url.protocol === "https:" ? httpsRequest(url, settings) : httpRequest(url, settings);
    // A request that waits for a proxy's tunnel has no socket yet, and emits no error when it is destroyed.
    const abandon = (error: Error) => {
      stopConnectTimer();
      reject(error);
      call.destroy(error);
    };
    const onAbort = () => abandon(signal?.reason);
    const connectTimer = setTimeout(
      () => abandon(timeoutError(`timeout after ${connectTimeoutMs / 1_000} s while connecting to ${url.host}`)),
      connectTimeoutMs,
    );
    const stopConnectTimer = () => {
      clearTimeout(connectTimer);
      signal?.removeEventListener("abort", onAbort);
    };
    signal?.addEventListener("abort", onAbort);
    call.once("socket", (socket) => {
      if (socket.connecting) socket.once(url.protocol === "https:" ? "secureConnect" : "connect", stopConnectTimer);
      else stopConnectTimer();
    });
    call.on("timeout", () => call.destroy(timeoutError(`${url.host} does not respond`)));
    call.on("error", (error) => {
      stopConnectTimer();
      if (error instanceof AggregateError) error.message = messageOf(error);
      reject(explainTls(explainProxy(error, url), url.host));
    });
    call.on("response", (response) => {
      stopConnectTimer();
      resolve({ url, status: response.statusCode ?? 0, headers: response.headers, body: response });
    });
    if (typeof body !== "function") {
      call.end(body);
      return;
    }
    const bytes = body();
    bytes.once("error", (error) => call.destroy(error));
    // Stop sending if the registry responds early (401, 413).
    call.once("close", () => bytes.destroy());
    bytes.pipe(call);
  });
}

/** Reads a small body into memory. */
export const bodyOf = (response: Response): Promise<Buffer> =>
  readLimited(response.body, MAX_BODY, "the registry's response is too large");
