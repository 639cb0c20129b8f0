/** Asks an engine over HTTP on its socket, found as the docker command line finds it: `--host`, else DOCKER_HOST. */
import { readFileSync } from "node:fs";
import { type ClientRequest, type IncomingMessage, request as plainRequest } from "node:http";
import { request as tlsRequest } from "node:https";
import { join } from "node:path";
import type { Duplex } from "node:stream";
import { type ErrorCode, errnoOf, errorCodes, invalid, messageOf, SkeinError } from "../base/errors.ts";
import { splitHostPort } from "../base/net/host-port.ts";

const OWN_SOCKET = "unix:///run/skein/docker.sock";
/** An engine that is busy with a thousand containers may take a while. */
const PATIENCE_MS = 30_000;

export type EngineAddress =
  | { readonly kind: "unix"; readonly path: string }
  | { readonly kind: "tcp"; readonly host: string; readonly port: number; readonly certs: string | undefined }
  /** A node's engine by way of the managers, which answers what may be asked from elsewhere. */
  | { readonly kind: "node"; readonly via: EngineAddress; readonly node: string };

/** `host`: what was given on the command line, if anything. */
export function targetOf(host: string | undefined, env: Readonly<Record<string, string | undefined>>): EngineAddress {
  const address = host || env.DOCKER_HOST || OWN_SOCKET;
  const unix = /^unix:\/\/(\/.+)$/.exec(address);
  if (unix?.[1]) return { kind: "unix", path: unix[1] };
  const tcp = splitHostPort(/^(?:tcp|https?):\/\/([^/]+)\/?$/.exec(address)?.[1] ?? "");
  if (!tcp?.host) {
    throw invalid(`cannot ask ${address}: expected unix:///path/of/docker.sock or tcp://host:port`);
  }
  const verify = Boolean(env.DOCKER_TLS_VERIFY) || address.startsWith("https:");
  const certs = verify ? env.DOCKER_CERT_PATH || join(env.HOME ?? "/root", ".docker") : undefined;
  return { kind: "tcp", host: tcp.host, port: tcp.port ?? (verify ? 2376 : 2375), certs };
}

function shown(target: EngineAddress): string {
  if (target.kind === "node") return `node ${target.node}`;
  return target.kind === "unix" ? `unix://${target.path}` : `tcp://${target.host}:${target.port}`;
}

/** How the connection is made. */
function wayTo(target: EngineAddress) {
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

interface Question {
  readonly method?: "GET" | "POST" | "DELETE";
  readonly path: string;
  readonly body?: unknown;
  readonly signal?: AbortSignal;
}

/** The document at this path; the engine's own words where it refuses. */
export async function engineRequest(target: EngineAddress, path: string): Promise<unknown> {
  const response = await send(target, { path });
  const body = await textOf(target, response);
  if (response.statusCode === 200) return JSON.parse(body);
  if (!String(response.headers.server ?? "").startsWith("Skein/")) {
    throw new SkeinError("notImplemented", `the engine at ${shown(target)} is not Skein: it cannot be looked into`, {
      hint: "docker network inspect --verbose is what Docker's own engine tells",
    });
  }
  throw new SkeinError("notFound", wordsOf(body) ?? `the engine answered with status ${response.statusCode}`);
}

/** A call of the Engine API: its document, undefined where it has none, or its refusal with the status it came with. */
export async function call(target: EngineAddress, question: Question): Promise<unknown> {
  const response = await send(target, question);
  const body = await textOf(target, response);
  const status = response.statusCode ?? 0;
  if (status >= 200 && status < 300) return body.trim() === "" ? undefined : JSON.parse(body);
  throw new SkeinError(codeOf(status), wordsOf(body) ?? `the engine answered with status ${status}`);
}

/** The documents of a stream, one a line, until it ends or the signal says so. */
export async function* lines(target: EngineAddress, path: string, signal: AbortSignal): AsyncGenerator<unknown> {
  const response = await send(target, { path, signal });
  if (response.statusCode !== 200) {
    const words = wordsOf(await textOf(target, response));
    throw new SkeinError(codeOf(response.statusCode ?? 0), words ?? `the engine answered with ${response.statusCode}`);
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

const codeOf = (status: number): ErrorCode =>
  errorCodes.find((code) => new SkeinError(code, "").status === status) ?? "internal";

function wordsOf(body: string): string | undefined {
  try {
    const parsed: unknown = JSON.parse(body);
    if (typeof parsed === "object" && parsed !== null && "message" in parsed) return String(parsed.message);
  } catch {
    // Not the engine's own words.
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

function begin(target: EngineAddress, question: Question, headers: Record<string, string> = {}): ClientRequest {
  const { method = "GET", path, body, signal } = question;
  const certs = target.kind === "tcp" ? target.certs : undefined;
  const file = (name: string) => (certs === undefined ? "" : readFileSync(join(certs, name)));
  const text = body === undefined ? undefined : JSON.stringify(body);
  const common = {
    ...wayTo(target),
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

/** The beginning of the answer. */
export function send(target: EngineAddress, question: Question): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => {
    const sent = begin(target, question);
    const late = setTimeout(() => sent.destroy(new Error("no answer in time")), PATIENCE_MS);
    sent.on("error", (error) => {
      clearTimeout(late);
      reject(unreachable(target, error));
    });
    sent.on("response", (response) => {
      clearTimeout(late);
      resolve(response);
    });
  });
}

/** A call that leaves HTTP, as attach and exec do: what comes is the process's output, what is written its input. */
export function hijack(target: EngineAddress, question: Question): Promise<Duplex> {
  return new Promise((resolve, reject) => {
    const sent = begin(target, question, { connection: "Upgrade", upgrade: "tcp" });
    sent.on("error", (error) => reject(unreachable(target, error)));
    sent.on("response", (response) => {
      void textOf(target, response).then((body) => {
        const status = response.statusCode ?? 0;
        reject(new SkeinError(codeOf(status), wordsOf(body) ?? `the engine answered with status ${status}`));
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
  const missing = ["ENOENT", "ECONNREFUSED"].includes(errnoOf(error) ?? "");
  return new SkeinError(
    "unavailable",
    `no engine answers at ${shown(target)}${missing ? "" : `: ${messageOf(error)}`}`,
    {
      hint: "name another with --host or DOCKER_HOST; for a host of the lab: skein lab exec HOST -- skein show",
      cause: error,
    },
  );
}
