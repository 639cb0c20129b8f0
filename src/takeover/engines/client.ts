/** Calls an engine on its unix socket. There is no timeout: stopping a database or saving an image can take hours. */
import type { IncomingMessage } from "node:http";
import { SkeinError } from "../../base/errors.ts";
import type { Decoder } from "../../base/go-json.ts";
import { systemClock } from "../../base/time/clock.ts";
import { pollUntil } from "../../base/time/repeat.ts";
import { call, sendRequest, skeinVersionOf } from "../../base/engine-client.ts";

const PING_TIMEOUT_MS = 5_000;
const POLL_INTERVAL_MS = 100;

/** An Engine API client. It sends no API version, so each engine responds with every field that it knows. */
export class EngineClient {
  readonly socket: string;

  constructor(socket: string) {
    this.socket = socket;
  }

  send(method: string, path: string, body?: object, signal?: AbortSignal): Promise<IncomingMessage> {
    return sendRequest({ kind: "unix", path: this.socket }, { method, path, body, signal, timeoutMs: 0 });
  }

  call(method: string, path: string, body?: object): Promise<unknown> {
    return call({ kind: "unix", path: this.socket }, { method, path, body, timeoutMs: 0 });
  }

  async get<T>(path: string, decode: Decoder<T>): Promise<T> {
    return decode(await this.call("GET", path), "");
  }

  /** Like `get`, but returns undefined if the object does not exist. */
  find<T>(path: string, decode: Decoder<T>): Promise<T | undefined> {
    return this.get(path, decode).catch(ignoreMissing);
  }

  /** Which engine responds on the socket, if any. */
  async ping(): Promise<"docker" | "skein" | undefined> {
    try {
      const response = await this.send("GET", "/_ping", undefined, AbortSignal.timeout(PING_TIMEOUT_MS));
      response.resume();
      return skeinVersionOf(response) ? "skein" : "docker";
    } catch {
      return undefined;
    }
  }
}

export function ignoreMissing(error: unknown): undefined {
  if (error instanceof SkeinError && error.code === "notFound") return undefined;
  throw error;
}

/** Polls a condition. Returns false on timeout. */
export async function waitUntil(timeoutMs: number, isMet: () => boolean | Promise<boolean>): Promise<boolean> {
  return pollUntil(isMet, { clock: systemClock, delayMs: POLL_INTERVAL_MS, timeoutMs });
}
