/** A manager's JSON request to another node's Engine API, through the node's reverse tunnel. */
import { once } from "node:events";
import { type IncomingMessage, request } from "node:http";
import { orAbort } from "../../base/async.ts";
import { isObject } from "../../base/collections/object.ts";
import { invalid, notFound, unavailable } from "../../base/errors.ts";
import type { ControlApi } from "../../swarm/types.ts";

const MAX_RESPONSE_BYTES = 16 << 20;

export interface NodeRequest {
  readonly method?: "GET" | "POST";
  readonly path: string;
  /** Sent as JSON. */
  readonly body?: unknown;
  /** Must include a timeout: a node may stop responding at any point. */
  readonly signal: AbortSignal;
}

/** Returns the parsed response. An error status throws the node's message: `notFound` for 404, otherwise `unavailable`. */
export async function nodeRequest(
  control: Pick<ControlApi, "connect">,
  nodeId: string,
  { method = "GET", path, body, signal }: NodeRequest,
): Promise<unknown> {
  const connecting = control.connect(nodeId, signal);
  try {
    const connection = await orAbort(connecting, signal);
    const headers = { host: "node", connection: "close", "content-type": "application/json" };
    const call = request({ method, path, headers, createConnection: () => connection }).on("error", () => {});
    call.end(body === undefined ? undefined : JSON.stringify(body));
    const [response] = (await orAbort(once(call, "response"), signal)) as [IncomingMessage];
    const document = await orAbort(readJson(response), signal);
    const status = response.statusCode ?? 500;
    if (status < 300) return document;
    const message = isObject(document) && typeof document.message === "string" ? document.message : `status ${status}`;
    throw status === 404 ? notFound(message) : unavailable(message);
  } finally {
    connecting.then(
      (connection) => connection.destroy(),
      () => {},
    );
  }
}

async function readJson(response: AsyncIterable<Buffer>): Promise<unknown> {
  const parts: Buffer[] = [];
  let size = 0;
  for await (const part of response) {
    size += part.length;
    if (size > MAX_RESPONSE_BYTES) throw invalid("the node's response is too large");
    parts.push(part);
  }
  return size === 0 ? undefined : JSON.parse(Buffer.concat(parts).toString("utf8"));
}
