/** Sends one HTTP request with the daemon's proxy settings, the system's CAs and timeouts. It follows no redirect. */
import type { LookupAddress } from "node:dns";
import { request as httpRequest, type IncomingMessage, type OutgoingHttpHeaders } from "node:http";
import { request as httpsRequest } from "node:https";
import type { Readable } from "node:stream";
import { messageOf } from "../errors.ts";
import { agentFor, explainProxy } from "./agents.ts";
import { lookupWith, resolveHost } from "./resolver.ts";

/** A server that sends nothing for this long is considered hung. */
const IDLE_TIMEOUT_MS = 60_000;
/** For name resolution, TCP, a proxy's tunnel and the TLS handshake together. */
const CONNECT_TIMEOUT_MS = 30_000;
/** Node abandons an address for the next one after this time. Its default, 250 ms, is less than a distant host's round trip. */
const ADDRESS_TIMEOUT_MS = 1_500;

export interface HttpResponse {
  readonly url: URL;
  readonly status: number;
  readonly headers: IncomingMessage["headers"];
  readonly body: IncomingMessage;
}

export interface HttpRequestOptions {
  readonly method?: string;
  readonly headers?: OutgoingHttpHeaders;
  /** A function must return a fresh stream on each call, because the request may be resent. */
  readonly body?: string | Uint8Array | (() => Readable);
  readonly signal?: AbortSignal;
  /** Skips the verification of the server's certificate, for insecure registries. */
  readonly insecure?: boolean;
  /** Connect to these addresses of the URL's host instead of resolving it. */
  readonly addresses?: readonly LookupAddress[];
  /** The only CAs to trust, in PEM. */
  readonly ca?: string;
  readonly connectTimeoutMs?: number;
}

const timeoutError = (message: string): Error => Object.assign(new Error(message), { code: "ETIMEDOUT" });

export function sendHttpRequest(url: URL, options: HttpRequestOptions): Promise<HttpResponse> {
  const { method = "GET", headers = {}, body, signal, insecure = false, addresses } = options;
  const { connectTimeoutMs = CONNECT_TIMEOUT_MS } = options;
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const agent = agentFor(url, insecure, options.ca);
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
      reject(explainProxy(error, url));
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
    // Stop sending if the server responds early (401, 413).
    call.once("close", () => bytes.destroy());
    bytes.pipe(call);
  });
}
