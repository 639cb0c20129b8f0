/** The interface of a forwarding log driver: its destination and its encoding. */
import type { OutputChunk } from "../../../runtime/types.ts";

/** The `--log-opt` key-value pairs. */
export type LogConfig = Readonly<Record<string, string>>;

/** The container metadata that is sent to receivers. */
export interface LogFacts {
  readonly id: string;
  readonly name: string;
  readonly imageId: string;
  readonly imageName: string;
  readonly command: string;
  readonly created: string;
  readonly tag: string;
  /** The labels and environment variables selected by `labels`, `env` and their `-regex` forms. */
  readonly extra: Readonly<Record<string, string>>;
}

/** Identifies one part of a line that is longer than a log entry. */
export interface MessagePart {
  readonly id: string;
  /** Starts at 1. */
  readonly ordinal: number;
  readonly last: boolean;
}

export interface LogLine {
  readonly stream: OutputChunk["stream"];
  /** Without its newline. */
  readonly text: string;
  /** RFC 3339, up to nanoseconds. */
  readonly time: string;
  readonly piece: MessagePart | undefined;
}

export type LogReceiver =
  | { readonly kind: "tcp"; readonly host: string; readonly port: number; readonly tls?: TlsOptions }
  | { readonly kind: "udp"; readonly host: string; readonly port: number }
  /** The socket types are tried in order. */
  | { readonly kind: "unix"; readonly path: string; readonly types: readonly ("stream" | "datagram")[] };

export interface TlsOptions {
  /** File paths; "" for none. */
  readonly ca: string;
  readonly cert: string;
  readonly key: string;
  readonly skipVerify: boolean;
}

export interface LogPacket {
  /** Sent as one datagram each, or concatenated on a stream. */
  readonly parts: readonly Buffer[];
  /** Whether the response so far acknowledges the packet. Undefined if the protocol has no acknowledgements. */
  readonly confirmed?: (reply: Buffer) => boolean;
  /** Overrides the default acknowledgement timeout. */
  readonly confirmMs?: number;
}

export interface Retry {
  /** The initial backoff delay in milliseconds. */
  readonly first: number;
  /** The maximum backoff delay in milliseconds. */
  readonly longest: number;
  /** After this many consecutive failures, all pending lines are dropped. */
  readonly maxRetries: number;
}

export interface Sink {
  /** Throws if something that it needs on this host, such as a socket, is missing. */
  target(): LogReceiver;
  readonly retry: Retry;
  /** The maximum number of lines in memory. */
  readonly lines?: number;
  /** The write timeout. */
  readonly writeMs?: number;
  /** A connection older than this is reopened, because the host name may resolve differently by now. */
  readonly renewMs?: number;
  encode(lines: readonly LogLine[], facts: LogFacts): LogPacket;
}

export interface LogDriver {
  readonly options: readonly string[];
  /** Validates the options without checking the host's current state. Throws Docker's error messages. */
  open(config: LogConfig): Sink;
}

export const defaultRetry: Retry = { first: 250, longest: 10_000, maxRetries: Number.POSITIVE_INFINITY };
