/** How a client leaves before its answer is whole. */
import type { IncomingMessage, ServerResponse } from "node:http";
import type { Duplex } from "node:stream";

export interface ClientDisconnect {
  /** The client has ended its side. Mostly it has gone, which cannot be told from that: nothing is waited for on its behalf. */
  readonly left: AbortSignal;
  /** Nothing reaches it any more. */
  readonly closed: AbortSignal;
}

/** `upgraded`: there the end of the client's side is the end of stdin. */
export function clientDisconnectOf(
  { socket }: IncomingMessage,
  response: ServerResponse,
  upgraded: Duplex | undefined,
): ClientDisconnect {
  const [left, closed] = [new AbortController(), new AbortController()];
  const leave = () => {
    if (!response.writableFinished) left.abort(new Error("the client went away"));
  };
  const close = () => {
    socket.off("end", leave);
    leave();
    if (left.signal.aborted) closed.abort(left.signal.reason);
  };
  if (!upgraded) socket.on("end", leave);
  (upgraded ?? response).on("close", close);
  response.on("error", close);
  return { left: left.signal, closed: closed.signal };
}
