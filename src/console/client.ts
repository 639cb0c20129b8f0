/** An HTTP client for the Engine API. Like the Docker CLI, it selects the engine by `--host`, then DOCKER_HOST. */
import { readFileSync } from "node:fs";
import { type ClientRequest, type IncomingMessage, request as plainRequest } from "node:http";
import { request as tlsRequest } from "node:https";
import { join } from "node:path";
import type { Duplex } from "node:stream";
import { codeOfStatus, errnoOf, invalid, messageOf, SkeinError } from "../base/errors.ts";
import { splitHostPort } from "../base/net/host-port.ts";

const DEFAULT_SOCKET = "unix:///run/skein/docker.sock";
/** Generous, because an engine with a thousand containers may respond slowly. */
const RESPONSE_TIMEOUT_MS = 30_000;

export type EngineAddress =
  | { readonly kind: "unix"; readonly path: string }
  | { readonly kind: "tcp"; readonly host: string; readonly port: number; readonly certs: string | undefined }
  /** Another node's engine, reached through a manager. It serves only the routes that are allowed remotely. */
  | { readonly kind: "node"; readonly via: EngineAddress; readonly node: string };

/** Resolves the engine's address. `host` is the value of `--host`, if given. */
export function targetOf(host: string | undefined, env: Readonly<Record<string, string | undefined>>): EngineAddress {
  const address = host || env.DOCKER_HOST || DEFAULT_SOCKET;
  const unix = /^unix:\/\/(\/.+)$/.exec(address);
  if (unix?.[1]) return { kind: "unix", path: unix[1] };
  const tcp = splitHostPort(/^(?:tcp|https?):\/\/([^/]+)\/?$/.exec(address)?.[1] ?? "");
  if (!tcp?.host) {
    throw invalid(`invalid engine address ${address}: expected unix:///path/of/docker.sock or tcp://host:port`);
  }
  const verify = Boolean(env.DOCKER_TLS_VERIFY) || address.startsWith("https:");
  const certs = verify ? env.DOCKER_CERT_PATH || join(env.HOME ?? "/root", ".docker") : undefined;
  return { kind: "tcp", host: tcp.host, port: tcp.port ?? (verify ? 2376 : 2375), certs };
}

function formatAddress(target: EngineAddress): string {
  if (target.kind === "node") return `node ${target.node}`;
  return target.kind === "unix" ? `unix://${target.path}` : `tcp://${target.host}:${target.port}`;
}

/** Returns the request options that establish the connection. */
function connectionOptions(target: EngineAddress) {
  if (target.kind === "unix") return { socketPath: target.path };
  if (target.kind === "tcp") return { host: target.host, port: target.port };
  const path = `/skein/v1/nodes/${encodeURIComponent(target.node)}/connect`;
  return {
    createConnection: (_options: unknown, done: (error: Error | null, socket: Duplex) => void) => {
      hijack(target.via, { method: "POST", path }).then(
        (socket) => done(null, socket),
        (error) => done(error, undefined as never),
      );
      return undefined;
    },
  };
}

interface EngineRequest {
  readonly method?: "GET" | "POST" | "DELETE";
  readonly path: string;
  readonly body?: unknown;
  readonly signal?: AbortSignal;
}

/** Fetches a JSON document of Skein's own API. Throws with the engine's message on an error status. */
export async function engineRequest(target: EngineAddress, path: string): Promise<unknown> {
  const response = await send(target, { path });
  const body = await textOf(target, response);
  if (response.statusCode === 200) return JSON.parse(body);
  if (!String(response.headers.server ?? "").startsWith("Skein/")) {
    throw new SkeinError(
      "notImplemented",
      `the engine at ${formatAddress(target)} is not Skein and does not support this command`,
      {
        hint: "with Docker Engine, use docker network inspect --verbose",
      },
    );
  }
  throw new SkeinError("notFound", errorMessageOf(body) ?? `the engine responded with status ${response.statusCode}`);
}

/** Calls the Engine API and returns the parsed body, if any. Throws an error whose code matches the HTTP status. */
export async function call(target: EngineAddress, request: EngineRequest): Promise<unknown> {
  const response = await send(target, request);
  const body = await textOf(target, response);
  const status = response.statusCode ?? 0;
  if (status >= 200 && status < 300) return body.trim() === "" ? undefined : JSON.parse(body);
  throw new SkeinError(codeOfStatus(status), errorMessageOf(body) ?? `the engine responded with status ${status}`);
}

/** Streams newline-delimited JSON until the response ends or the signal aborts. */
export async function* lines(target: EngineAddress, path: string, signal: AbortSignal): AsyncGenerator<unknown> {
  const response = await send(target, { path, signal });
  if (response.statusCode !== 200) {
    const message = errorMessageOf(await textOf(target, response));
    throw new SkeinError(
      codeOfStatus(response.statusCode ?? 0),
      message ?? `the engine responded with status ${response.statusCode}`,
    );
  }
  let rest = "";
  response.setEncoding("utf8");
  try {
    for await (const part of response) {
      const found = (rest + part).split("\n");
      rest = found.pop() ?? "";
      for (const line of found) if (line.trim() !== "") yield JSON.parse(line);
    }
  } catch (error) {
    if (!signal.aborted) throw unreachable(target, error);
  }
}

function errorMessageOf(body: string): string | undefined {
  try {
    const parsed: unknown = JSON.parse(body);
    if (typeof parsed === "object" && parsed !== null && "message" in parsed) return String(parsed.message);
  } catch {
    // The body is not an Engine API error.
  }
  return undefined;
}

async function textOf(target: EngineAddress, response: IncomingMessage): Promise<string> {
  const parts: Buffer[] = [];
  try {
    for await (const part of response) parts.push(part);
  } catch (error) {
    throw unreachable(target, error);
  }
  return Buffer.concat(parts).toString("utf8");
}

function startRequest(
  target: EngineAddress,
  request: EngineRequest,
  headers: Record<string, string> = {},
): ClientRequest {
  const { method = "GET", path, body, signal } = request;
  const certs = target.kind === "tcp" ? target.certs : undefined;
  const file = (name: string) => (certs === undefined ? "" : readFileSync(join(certs, name)));
  const text = body === undefined ? undefined : JSON.stringify(body);
  const common = {
    ...connectionOptions(target),
    method,
    path,
    headers: {
      host: "skein",
      ...(text !== undefined && { "content-type": "application/json", "content-length": Buffer.byteLength(text) }),
      ...headers,
    },
    ...(signal && { signal }),
  };
  const sent = certs
    ? tlsRequest({ ...common, ca: file("ca.pem"), cert: file("cert.pem"), key: file("key.pem"), servername: "" })
    : plainRequest(common);
  sent.end(text);
  return sent;
}

/** Sends a request and resolves when the response headers arrive. */
export function send(target: EngineAddress, request: EngineRequest): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => {
    const sent = startRequest(target, request);
    const timer = setTimeout(() => sent.destroy(new Error("request timed out")), RESPONSE_TIMEOUT_MS);
    sent.on("error", (error) => {
      clearTimeout(timer);
      reject(unreachable(target, error));
    });
    sent.on("response", (response) => {
      clearTimeout(timer);
      resolve(response);
    });
  });
}

/**
 * Sends a request that upgrades to a raw stream, as attach and exec do. The socket carries the process's input and
 * output.
 */
export function hijack(target: EngineAddress, request: EngineRequest): Promise<Duplex> {
  return new Promise((resolve, reject) => {
    const sent = startRequest(target, request, { connection: "Upgrade", upgrade: "tcp" });
    sent.on("error", (error) => reject(unreachable(target, error)));
    sent.on("response", (response) => {
      void textOf(target, response).then((body) => {
        const status = response.statusCode ?? 0;
        reject(
          new SkeinError(codeOfStatus(status), errorMessageOf(body) ?? `the engine responded with status ${status}`),
        );
      }, reject);
    });
    sent.on("upgrade", (_response, socket, head) => {
      if (head.length > 0) socket.unshift(head);
      resolve(socket);
    });
  });
}

function unreachable(target: EngineAddress, error: unknown): SkeinError {
  if (error instanceof SkeinError) return error;
  const code = errnoOf(error) ?? "";
  const isDown = code === "ENOENT" || code === "ECONNREFUSED";
  const isDenied = code === "EACCES" && target.kind === "unix";
  const reason = isDown ? "the daemon is not running" : isDenied ? "permission denied" : messageOf(error);
  const hint = isDenied
    ? "run it with sudo, or add the user to the socket's group (docker by default) and log in again"
    : `${isDown ? startHint(target) : "check the engine's log"}, or select another engine with --host or DOCKER_HOST`;
  return new SkeinError("unavailable", `cannot connect to the engine at ${formatAddress(target)}: ${reason}`, {
    hint,
    cause: error,
  });
}

/** Suggests how to start the daemon at this address. */
function startHint(target: EngineAddress): string {
  const path = target.kind === "unix" ? target.path : "";
  const [, lab] = /^\/run\/skein\/([^/]+)\/[^/]+\/docker\.sock$/.exec(path) ?? [];
  return lab ? `check the lab with skein lab ls --name ${lab}` : "start it with sudo systemctl start skeind";
}
