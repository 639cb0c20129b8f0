/** What a log driver is: where lines go, and how they are written there. */
import type { OutputChunk } from "../../../runtime/types.ts";

/** `--log-opt`, word by word. */
export type LogConfig = Readonly<Record<string, string>>;

/** What receivers are told of a container. */
export interface LogFacts {
  readonly id: string;
  readonly name: string;
  readonly imageId: string;
  readonly imageName: string;
  readonly command: string;
  readonly created: string;
  readonly tag: string;
  /** Labels and variables that `labels`, `env` and their `-regex` forms choose. */
  readonly extra: Readonly<Record<string, string>>;
}

/** Of a line that is longer than a log's entries. */
export interface MessagePart {
  readonly id: string;
  /** From 1 on. */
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
  /** The first of the types that the socket has. */
  | { readonly kind: "unix"; readonly path: string; readonly types: readonly ("stream" | "datagram")[] };

export interface TlsOptions {
  /** Files; "" for none. */
  readonly ca: string;
  readonly cert: string;
  readonly key: string;
  readonly skipVerify: boolean;
}

export interface LogPacket {
  /** One datagram each, or one after another on a stream. */
  readonly parts: readonly Buffer[];
  /** Whether the receiver's words so far confirm it; undefined where receivers say nothing. */
  readonly confirmed?: (reply: Buffer) => boolean;
  /** Timeout of the confirmation, where it is not the default. */
  readonly confirmMs?: number;
}

export interface Retry {
  /** Pause after the first failure, ms. */
  readonly first: number;
  /** Longest pause, ms: each is longer than the one before up to here. */
  readonly longest: number;
  /** After so many failures in a row all that waits is dropped. */
  readonly most: number;
}

export interface Sink {
  /** Throws where what it needs of this host is not there, as a socket. */
  target(): LogReceiver;
  readonly retry: Retry;
  /** Lines that are in memory at a time. */
  readonly lines?: number;
  /** Longest time for a write, ms. */
  readonly writeMs?: number;
  /** A connection that is older is made anew, ms: the name may lead elsewhere by now. */
  readonly renewMs?: number;
  encode(lines: readonly LogLine[], facts: LogFacts): LogPacket;
}

export interface LogDriver {
  readonly options: readonly string[];
  /** Throws Docker's words for options that cannot be, whatever the host has at the moment. */
  open(config: LogConfig): Sink;
}

export const defaultRetry: Retry = { first: 250, longest: 10_000, most: Number.POSITIVE_INFINITY };
