/** Relays one Engine API request to another node over its reverse tunnel, and turns the response into a `Reply`. */
import { type IncomingMessage, request as httpRequest } from "node:http";
import type { Duplex } from "node:stream";
import { text } from "node:stream/consumers";
import { isObject } from "../../base/collections/object.ts";
import { codeOfStatus, messageOf, SkeinError, unavailable } from "../../base/errors.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { bytes, empty, hijack, json, RAW_STREAM, type Reply } from "../http/reply.ts";
import type { ApiRequest } from "../http/request.ts";

export interface RelayTarget {
  readonly control: ControlApi;
  readonly nodeId: string;
  readonly nodeName: string;
  /** Without the API version and the query, which are those of the client's request. */
  readonly path: string;
}

interface Exchange {
  readonly response: IncomingMessage;
  /** Set if the node has hijacked the connection. */
  readonly socket?: Duplex;
}

async function exchange(
  { control, nodeId, nodeName, path }: RelayTarget,
  request: ApiRequest,
  signal: AbortSignal,
  { body, upgrade = false }: { body?: unknown; upgrade?: boolean } = {},
): Promise<Exchange> {
  const payload = body === undefined ? undefined : JSON.stringify(body);
  const query = request.query.raw.toString();
  try {
    const connection = await control.connect(nodeId, signal);
    return await new Promise<Exchange>((resolve, reject) => {
      httpRequest({
        createConnection: () => connection,
        method: request.method,
        path: `${request.versioned ? `/v${request.version}` : ""}${path}${query && `?${query}`}`,
        headers: {
          host: "skein",
          ...(payload && { "content-type": "application/json", "content-length": Buffer.byteLength(payload) }),
          ...(upgrade && { connection: "Upgrade", upgrade: "tcp" }),
        },
        signal,
      })
        .on("error", reject)
        .on("response", (response) => resolve({ response }))
        .on("upgrade", (response, socket, head) => {
          if (head.length > 0) socket.unshift(head);
          resolve({ response, socket });
        })
        .end(payload);
    });
  } catch (error) {
    throw unavailable(`failed to reach node ${nodeName}: ${messageOf(error)}`);
  }
}

/** Throws the node's error with its status. */
async function accepted(response: IncomingMessage): Promise<IncomingMessage> {
  const status = response.statusCode ?? 500;
  if (status < 300) return response;
  const body: unknown = JSON.parse(await text(response));
  const code = codeOfStatus(status);
  throw new SkeinError(code, isObject(body) ? String(body.message) : `the node responded with status ${status}`);
}

/** For routes that respond with one JSON document or with nothing. */
export async function relayJson(target: RelayTarget, request: ApiRequest, body?: unknown): Promise<Reply> {
  const response = await accepted((await exchange(target, request, request.signal, { body })).response);
  const document = await text(response);
  return document === "" ? empty(response.statusCode) : json(JSON.parse(document), response.statusCode);
}

export async function relayStream(target: RelayTarget, request: ApiRequest): Promise<Reply> {
  const response = await accepted((await exchange(target, request, request.signal)).response);
  return bytes(response.headers["content-type"] ?? RAW_STREAM, response);
}

/** For `exec start`. `onLost` is called if the connection to the node breaks before the output has ended. */
export async function relayHijack(
  target: RelayTarget,
  request: ApiRequest,
  body: unknown,
  onLost: () => void,
): Promise<Reply> {
  // Not the request's signal: some clients half-close as soon as their input ends.
  const over = new AbortController();
  const { response, socket } = await exchange(target, request, over.signal, { body, upgrade: true });
  if (!socket) {
    (await accepted(response)).resume();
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
