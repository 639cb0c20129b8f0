/** The client of the Engine API. Like the Docker CLI, it selects the engine by `--host`, then DOCKER_HOST. */
import { readFileSync } from "node:fs";
import { type IncomingMessage, request as plainRequest } from "node:http";
import { request as tlsRequest } from "node:https";
import { join } from "node:path";
import { type Duplex, Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import type { ConnectionOptions } from "node:tls";
import { orAbort } from "./async.ts";
import { isObject, parseJsonIfValid } from "./collections/object.ts";
import { codeOfStatus, errnoOf, invalid, messageOf, SkeinError, unavailable } from "./errors.ts";
import { formatHostPort, splitHostPort } from "./net/host-port.ts";
import { SshAgent } from "./net/ssh.ts";
import { checkJsonValues, readLimited } from "./budget.ts";

export const LOCAL_SOCKET = "/run/skein/docker.sock";
/** Generous, because an engine with a thousand containers may respond slowly. */
const RESPONSE_TIMEOUT_MS = 30_000;
/**
 * The size limit of a node's response, or of one line of its stream, so that a node cannot exhaust the memory of a
 * manager or of the console.
 */
const MAX_NODE_BYTES = 16 << 20;
/** The number of JSON values in a real listing of `MAX_NODE_BYTES`. */
const MAX_LISTING_VALUES = 1_500_000;

export type EngineAddress =
  | { readonly kind: "unix"; readonly path: string }
  | {
      readonly kind: "tcp";
      readonly host: string;
      readonly port: number;
      readonly certs: string | undefined;
      /** A Docker context's settings, instead of the directory `certs`. */
      readonly tls?: Pick<ConnectionOptions, "ca" | "cert" | "key" | "rejectUnauthorized">;
    }
  | {
      readonly kind: "ssh";
      readonly address: string;
      readonly agent: SshAgent;
      /** Awaited before each request. It may lead the agent to another host. */
      readonly prepare?: () => Promise<void>;
    }
  /** Another node's engine, reached through a manager. It serves only the routes that are allowed remotely. */
  | { readonly kind: "node"; readonly via: EngineAddress; readonly node: string }
  /** Another node's engine, reached from inside a manager through the node's reverse tunnel. */
  | { readonly kind: "tunnel"; readonly node: string; readonly connect: (signal: AbortSignal) => Promise<Duplex> };

/** Resolves the engine's address. `host` is the value of `--host`, if given. */
export function targetOf(host: string | undefined, env: Readonly<Record<string, string | undefined>>): EngineAddress {
  const address = host || env.DOCKER_HOST || `unix://${LOCAL_SOCKET}`;
  if (address.startsWith("ssh://")) return { kind: "ssh", address, agent: new SshAgent(address) };
  const unix = /^unix:\/\/(\/.+)$/.exec(address);
  if (unix?.[1]) return { kind: "unix", path: unix[1] };
  const tcp = splitHostPort(/^(?:tcp|https?):\/\/([^/]+)\/?$/.exec(address)?.[1] ?? "");
  if (!tcp?.host) {
    throw invalid(
      `invalid engine address ${address}: expected unix:///path/of/docker.sock, tcp://host:port or ssh://user@host`,
    );
  }
  const verify = Boolean(env.DOCKER_TLS_VERIFY) || address.startsWith("https:");
  const certs = verify ? env.DOCKER_CERT_PATH || join(env.HOME ?? "/root", ".docker") : undefined;
  return { kind: "tcp", host: tcp.host, port: tcp.port ?? (verify ? 2376 : 2375), certs };
}

export function formatAddress(target: EngineAddress): string {
  if ("node" in target) return `node ${target.node}`;
  if (target.kind === "ssh") return target.address;
  return target.kind === "unix" ? `unix://${target.path}` : `tcp://${formatHostPort(target)}`;
}

export interface EngineRequest {
  readonly method?: string;
  readonly path: string;
  /** A stream is sent as a tar archive, and anything else as JSON. */
  readonly body?: unknown;
  /** The header `X-Registry-Auth`. */
  readonly registryAuth?: string | undefined;
  readonly signal?: AbortSignal | undefined;
  /** How long the response's headers may take; 0 for no limit. */
  readonly timeoutMs?: number;
  /** Asks for a raw stream, as attach and exec do. */
  readonly upgrade?: boolean;
  /** The node's response may have more JSON values than a manager usually accepts. */
  readonly isLongListing?: boolean;
}

/** A response with an error status. */
export class EngineRefusal extends SkeinError {
  /** Undefined if the engine is not Skein. */
  readonly skeinVersion: string | undefined;

  constructor(response: IncomingMessage, message: string) {
    super(codeOfStatus(response.statusCode), message);
    this.skeinVersion = skeinVersionOf(response);
  }
}

export const skeinVersionOf = ({ headers }: IncomingMessage): string | undefined =>
  /^Skein\/(\S+)/.exec(String(headers.server))?.[1];

async function transportOf(target: EngineAddress, signal = new AbortController().signal) {
  // No connection is reused, because another engine may have taken over the socket.
  if (target.kind === "unix") return { socketPath: target.path, agent: false };
  if (target.kind === "tcp") return { host: target.host, port: target.port };
  if (target.kind === "ssh") return { agent: target.agent };
  const path = `/skein/v1/nodes/${encodeURIComponent(target.node)}/connect`;
  const connecting =
    target.kind === "node" ? hijackConnection(target.via, { method: "POST", path }) : target.connect(signal);
  const connection = await orAbort(connecting, signal).catch((error) => {
    connecting.then((late) => late.destroy()).catch(() => {});
    throw error;
  });
  return { createConnection: () => connection };
}

/** Resolves when the response's headers arrive, whatever its status. `socket` is set if the engine upgraded. */
export async function exchange(
  target: EngineAddress,
  { method = "GET", path, body, signal, timeoutMs = RESPONSE_TIMEOUT_MS, upgrade, registryAuth }: EngineRequest,
): Promise<{ readonly response: IncomingMessage; readonly socket?: Duplex }> {
  const json = body === undefined || body instanceof Readable ? undefined : JSON.stringify(body);
  const headers = {
    // Node.js also takes the TLS server name from this header, unless it holds an address.
    host: target.kind === "tcp" ? formatHostPort(target) : "skein",
    ...(body instanceof Readable && { "content-type": "application/x-tar" }),
    ...(json !== undefined && { "content-type": "application/json", "content-length": Buffer.byteLength(json) }),
    ...(registryAuth && { "x-registry-auth": registryAuth }),
    ...(upgrade && { connection: "Upgrade", upgrade: "tcp" }),
  };
  const certs = target.kind === "tcp" ? target.certs : undefined;
  const file = (name: string) => readFileSync(join(certs ?? "", name));
  const tls = certs
    ? { ca: file("ca.pem"), cert: file("cert.pem"), key: file("key.pem") }
    : target.kind === "tcp" && target.tls;
  let timer: NodeJS.Timeout | undefined;
  try {
    if (target.kind === "ssh") await target.prepare?.();
    const options = { ...(await transportOf(target, signal)), method, path, headers, signal };
    return await new Promise((resolve, reject) => {
      const sent = tls ? tlsRequest({ ...options, ...tls }) : plainRequest(options);
      if (timeoutMs > 0) timer = setTimeout(() => sent.destroy(new Error("request timed out")), timeoutMs);
      sent.on("error", reject).on("response", (response) => resolve({ response }));
      sent.on("upgrade", (response, socket, head) => {
        if (head.length > 0) socket.unshift(head);
        resolve({ response, socket });
      });
      if (body instanceof Readable) pipeline(body, sent).catch(reject);
      else sent.end(json);
    });
  } catch (error) {
    throw unreachable(target, error);
  } finally {
    clearTimeout(timer);
  }
}

/**
 * Returns a successful response, and throws the engine's message for an error status. 304 is not an error: it means
 * that a container is already in the requested state.
 */
export async function accepted(target: EngineAddress, response: IncomingMessage): Promise<IncomingMessage> {
  if ((response.statusCode ?? 500) < 400) return response;
  const body = (await responseText(target, response)).trim();
  const parsed = parseJsonIfValid(body);
  // Old API versions report errors as plain text. HTML comes from a proxy.
  const message = isObject(parsed) ? String(parsed.message ?? "") : body.startsWith("<") ? "" : body;
  throw new EngineRefusal(response, message || `the engine responded with status ${response.statusCode}`);
}

/** Resolves with the stream of a successful response. */
export const sendRequest = async (target: EngineAddress, request: EngineRequest): Promise<IncomingMessage> =>
  accepted(target, (await exchange(target, request)).response);

/** Returns the parsed body of a successful response, if any. */
export async function call(target: EngineAddress, request: EngineRequest): Promise<unknown> {
  const response = await sendRequest(target, request);
  const { timeoutMs = RESPONSE_TIMEOUT_MS } = request;
  // Another node could send its headers and then withhold the body.
  const isLimited = "node" in target && timeoutMs > 0;
  const timer = isLimited ? setTimeout(() => response.destroy(new Error("request timed out")), timeoutMs) : undefined;
  const body = await responseText(target, response, request.isLongListing).finally(() => clearTimeout(timer));
  return body.trim() === "" ? undefined : JSON.parse(body);
}

/** Fetches a JSON document of Skein's own API. */
export const engineRequest = (target: EngineAddress, path: string): Promise<unknown> =>
  call(target, { path }).catch((error) => {
    if (!(error instanceof EngineRefusal)) throw error;
    if (error.skeinVersion) throw new SkeinError("notFound", error.message);
    const message = `the engine at ${formatAddress(target)} is not Skein and does not support this command`;
    throw new SkeinError("notImplemented", message, {
      hint: "with Docker Engine, use docker network inspect --verbose",
    });
  });

/** Streams newline-delimited JSON until the response ends or the signal aborts. */
export async function* lines(target: EngineAddress, path: string, signal: AbortSignal): AsyncGenerator<unknown> {
  for await (const documents of lineBatches(target, path, signal)) yield* documents;
}

/** Like `lines`, but yields the documents that arrive together at once. */
export async function* lineBatches(
  target: EngineAddress,
  path: string,
  signal: AbortSignal,
): AsyncGenerator<unknown[]> {
  const response = (await sendRequest(target, { path, signal })).setEncoding("utf8");
  let rest = "";
  try {
    for await (const part of response) {
      const found = part.split("\n");
      found[0] = rest + found[0];
      rest = found.pop() ?? "";
      if (rest.length > responseLimit(target)) throw invalid(tooLarge(target));
      const documents: unknown[] = [];
      for (const line of found) {
        if ("node" in target) checkJsonValues(Buffer.from(line), MAX_LISTING_VALUES);
        if (line.trim() !== "") documents.push(JSON.parse(line));
      }
      yield documents;
    }
  } catch (error) {
    if (!signal.aborted) throw unreachable(target, error);
  }
}

/**
 * Upgrades a request to a raw stream. The returned socket carries a process's input and output, or another node's API.
 */
export async function hijackConnection(target: EngineAddress, request: EngineRequest): Promise<Duplex> {
  const { response, socket } = await exchange(target, { ...request, upgrade: true, timeoutMs: 0 });
  if (socket) return socket;
  (await accepted(target, response)).destroy();
  throw new EngineRefusal(response, `the engine responded with status ${response.statusCode}`);
}

export async function responseText(
  target: EngineAddress,
  response: IncomingMessage,
  isLongListing = target.kind === "node",
): Promise<string> {
  try {
    const body = await readLimited(response, responseLimit(target), tooLarge(target));
    if ("node" in target) checkJsonValues(body, isLongListing ? MAX_LISTING_VALUES : undefined);
    return body.toString("utf8");
  } catch (error) {
    throw unreachable(target, error);
  }
}

const responseLimit = (target: EngineAddress): number => ("node" in target ? MAX_NODE_BYTES : Number.POSITIVE_INFINITY);
const tooLarge = (target: EngineAddress): string =>
  `${target.kind === "node" ? `failed to query node ${target.node}: ` : ""}its response is too large`;

function unreachable(target: EngineAddress, error: unknown): SkeinError {
  if (target.kind === "tunnel") return unavailable(`failed to reach node ${target.node}: ${messageOf(error)}`);
  if (error instanceof SkeinError) return error;
  if (target.kind === "ssh") {
    return new SkeinError("unavailable", `cannot connect to the engine at ${target.address}: ${messageOf(error)}`, {
      hint: "check that ssh can log in to the host, and that docker version works there for that user",
    });
  }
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
