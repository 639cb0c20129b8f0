/** An Engine API client for a unix socket. It sets no timeout: stopping a database or saving an image can take hours. */
import { type IncomingMessage, request } from "node:http";
import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";
import { codeOfStatus, messageOf, SkeinError, unavailable } from "../../base/errors.ts";
import { type Decoder, str, struct } from "../../base/go-json.ts";
import { sleep, systemClock } from "../../base/time/clock.ts";

const PING_TIMEOUT_MS = 5_000;
const POLL_INTERVAL_MS = 100;
const failure = struct({ message: str });

/** Paths have no version, so each engine responds with every field that it knows. */
export class EngineClient {
  readonly socket: string;

  constructor(socket: string) {
    this.socket = socket;
  }

  /** Resolves with the response's stream. Throws the engine's message for an error status. */
  async send(method: string, path: string, body?: object, signal?: AbortSignal): Promise<IncomingMessage> {
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      const type = body instanceof Readable ? "application/x-tar" : "application/json";
      const headers = body ? { "content-type": type } : {};
      const sent = request({ socketPath: this.socket, agent: false, method, path, headers, signal }, resolve);
      const fail = (error: unknown) => reject(unavailable(`no response from ${this.socket}: ${messageOf(error)}`));
      sent.on("error", fail);
      if (body instanceof Readable) pipeline(body, sent).catch(fail);
      else sent.end(body && JSON.stringify(body));
    });
    const status = response.statusCode ?? 0;
    // 304 means that a container is already in the requested state.
    if (status < 400) return response;
    const code = codeOfStatus(status);
    const said = await text(response);
    throw new SkeinError(code, said.startsWith("{") ? failure(JSON.parse(said), "").message : said.trim());
  }

  async call(method: string, path: string, body?: object): Promise<unknown> {
    const said = await text(await this.send(method, path, body));
    return said.trim() === "" ? undefined : JSON.parse(said);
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
      return String(response.headers.server).startsWith("Skein/") ? "skein" : "docker";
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
  const deadline = systemClock.steady() + timeoutMs;
  while (!(await isMet())) {
    if (systemClock.steady() > deadline) return false;
    await sleep(systemClock, POLL_INTERVAL_MS);
  }
  return true;
}
