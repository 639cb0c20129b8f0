/** Forwards a client's request to another node's Engine API, and relays the response: JSON, a stream or an exec. */
import { bytes, empty, hijack, json, RAW_STREAM, type Reply } from "../http/reply.ts";
import type { ApiRequest } from "../http/request.ts";
import {
  accepted,
  type EngineAddress,
  type EngineRequest,
  exchange,
  sendRequest,
  responseText,
} from "../../base/engine-client.ts";

export interface RelayTarget {
  readonly node: EngineAddress;
  /** The path on that node. The API version and the query are taken from the client's request. */
  readonly path: string;
}

function relayed({ path }: RelayTarget, request: ApiRequest, body?: unknown): EngineRequest {
  const { method, signal, version, versioned } = request;
  const query = request.query.raw.toString();
  return {
    method,
    path: `${versioned ? `/v${version}` : ""}${path}${query && `?${query}`}`,
    body,
    signal,
    timeoutMs: 0,
  };
}

/** Relays a request whose response is one JSON document or empty. */
export async function relayJson(target: RelayTarget, request: ApiRequest, body?: unknown): Promise<Reply> {
  const response = await sendRequest(target.node, relayed(target, request, body));
  const document = await responseText(target.node, response);
  return document === "" ? empty(response.statusCode) : json(JSON.parse(document), response.statusCode);
}

export async function relayStream(target: RelayTarget, request: ApiRequest): Promise<Reply> {
  const response = await sendRequest(target.node, relayed(target, request));
  return bytes(response.headers["content-type"] ?? RAW_STREAM, response);
}

/** Relays `exec start`. `onLost` is called if the connection to the node breaks before the output has ended. */
export async function relayHijack(
  target: RelayTarget,
  request: ApiRequest,
  body: unknown,
  onLost: () => void,
): Promise<Reply> {
  // Do not use the request's signal: it aborts on a half-close, which some clients send as soon as their input ends.
  const over = new AbortController();
  const { response, socket } = await exchange(target.node, {
    ...relayed(target, request, body),
    signal: over.signal,
    upgrade: true,
  });
  if (!socket) {
    (await accepted(target.node, response)).resume();
    return empty(response.statusCode);
  }
  socket.on("error", () => {});
  return hijack(response.headers["content-type"] ?? RAW_STREAM, async (client) => {
    const close = () => {
      client.input.unpipe(socket);
      socket.destroy();
      over.abort();
    };
    client.signal.addEventListener("abort", close, { once: true });
    client.input.pipe(socket);
    try {
      client.signal.throwIfAborted();
      for await (const chunk of socket) await client.write(chunk);
    } catch {
      if (!client.signal.aborted) onLost();
    } finally {
      close();
    }
  });
}
