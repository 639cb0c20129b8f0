/** Responses as values. Handlers return a `Reply`, and `server.ts` writes it to the connection. */
import type { Duplex, Readable } from "node:stream";
import type { Hijacked } from "./hijack.ts";

export type Reply =
  | { kind: "empty"; status: number }
  | { kind: "json"; status: number; value: unknown }
  | { kind: "text"; status: number; text: string }
  /**
   * Streams one JSON document per item. An error ends the stream with Docker's error object. With `patient`, the status
   * line is deferred until the first document, so an earlier error gets its own status code.
   */
  | {
      kind: "jsonStream";
      items: AsyncIterable<unknown>;
      contentType: string;
      patient: boolean;
      headers?: Record<string, string>;
    }
  | { kind: "bytes"; contentType: string; body: Readable | AsyncIterable<Uint8Array>; headers?: Record<string, string> }
  /** Hijacks the connection: 101 if the client requested an upgrade, otherwise 200 and a raw body. */
  | { kind: "hijack"; contentType: string; run: (stream: Hijacked) => Promise<void> }
  /** Upgrades to another protocol, which the client must have requested. `run` takes ownership of the socket. */
  | { kind: "upgrade"; protocol: string; run: (socket: Duplex) => Promise<void> | void }
  /** Like `hijack`, but over WebSocket, with binary or text messages. */
  | { kind: "webSocket"; binary: boolean; run: (stream: Hijacked) => Promise<void> };

/** An item of a `jsonStream` that stands for several documents, which are written together. */
export class JsonBatch {
  /** The JSON text of each. */
  readonly texts: readonly string[];

  constructor(texts: readonly string[]) {
    this.texts = texts;
  }
}

export const empty = (status = 204): Reply => ({ kind: "empty", status });
export const json = (value: unknown, status = 200): Reply => ({ kind: "json", status, value });
export const text = (body: string, status = 200): Reply => ({ kind: "text", status, text: body });
export const jsonStream = (
  items: AsyncIterable<unknown>,
  options: { patient?: boolean; contentType?: string; headers?: Record<string, string> } = {},
): Reply => ({
  kind: "jsonStream",
  items,
  contentType: options.contentType ?? "application/json",
  patient: options.patient ?? false,
  ...(options.headers && { headers: options.headers }),
});
export const bytes = (
  contentType: string,
  body: Readable | AsyncIterable<Uint8Array>,
  headers?: Record<string, string>,
): Reply => ({ kind: "bytes", contentType, body, ...(headers && { headers }) });
export const hijack = (contentType: string, run: (stream: Hijacked) => Promise<void>): Reply => ({
  kind: "hijack",
  contentType,
  run,
});

export const upgrade = (protocol: string, run: (socket: Duplex) => Promise<void> | void): Reply => ({
  kind: "upgrade",
  protocol,
  run,
});

export const webSocket = (binary: boolean, run: (stream: Hijacked) => Promise<void>): Reply => ({
  kind: "webSocket",
  binary,
  run,
});

export const RAW_STREAM = "application/vnd.docker.raw-stream";
export const MULTIPLEXED_STREAM = "application/vnd.docker.multiplexed-stream";
