/** What the server and the clients of the update matrix agree on. */

export const ports = { http: 80, grpc: 81, udp: 82 } as const;

/** Longer than the two seconds that every task with clients gets. */
export const SLOW_MS = 4_000;
export const TICK_MS = 250;
export const CHUNKS = SLOW_MS / TICK_MS;
/** Fits in the server's send buffer, so that it can close the connection, but not in the client's receive buffer. */
export const DOWNLOAD_BYTES = 200_000;
export const UDP_DELAY_MS = 300;

const serialize = (text: string) => Buffer.from(text);
const deserialize = (bytes: Buffer) => bytes.toString();

export const watchMethod = {
  path: "/workload.Workload/Watch",
  requestStream: false,
  responseStream: true,
  requestSerialize: serialize,
  requestDeserialize: deserialize,
  responseSerialize: serialize,
  responseDeserialize: deserialize,
};

export type ClientKind =
  "short" | "slow" | "stream" | "download" | "pooled" | "idle" | "websocket" | "grpc" | "udp" | "udp-flow";

export interface Cell {
  readonly service: string;
  readonly kind: ClientKind;
  readonly host: string;
  /** Added to `ports`. */
  readonly portOffset: number;
}

/** One line of the client's output: a response from `task`, or an `error`. `ended`: a long-lived connection to `task` ended. */
export interface Observation extends Pick<Cell, "service" | "kind"> {
  readonly at: number;
  readonly task?: string;
  readonly error?: string;
  readonly ended?: boolean;
}
