/** The console of a team: a service of its own, over TLS. Without TLS it listens on loopback alone, for a proxy that speaks it. */
import { readFileSync, statSync } from "node:fs";
import { createServer as createPlain, type IncomingMessage, type Server } from "node:http";
import { createServer as createTls } from "node:https";
import type { AddressInfo } from "node:net";
import { type Clock, systemClock } from "../../base/time/clock.ts";
import { invalid, messageOf } from "../../base/errors.ts";
import { formatHostPort, unbracket } from "../../base/net/host-port.ts";
import type { EngineAddress } from "../client.ts";
import { listen, MAX_HEADERS, type RunningConsole, serveConsole } from "../server.ts";
import { teamAuthenticator } from "./login.ts";
import { Users } from "./users.ts";

export interface TeamOptions {
  readonly target: EngineAddress;
  readonly files: string;
  readonly host: string;
  /** 0: any free one. */
  readonly port: number;
  readonly tls?: { readonly cert: string; readonly key: string } | undefined;
  /** As people type it, "https://console.example.org"; undefined: where it listens. */
  readonly address?: string | undefined;
  /** The users' file. */
  readonly users: string;
  readonly idleHours?: number;
  readonly nodeAddress?: string | undefined;
  readonly clock?: Clock;
  readonly log?: (text: string) => void;
}

export interface TeamConsole extends RunningConsole {
  readonly origin: string;
}

const DEFAULT_IDLE_HOURS = 12;
/** Certificates are renewed while we run. */
const RENEWAL_MS = 60_000;

const isLoopback = (host: string) => /^127\.\d+\.\d+\.\d+$/.test(host) || host === "::1" || host === "localhost";

export async function startTeamConsole(options: TeamOptions): Promise<TeamConsole> {
  const { address, clock = systemClock, host, idleHours = DEFAULT_IDLE_HOURS, log = () => {}, port, tls } = options;
  if (!tls && !isLoopback(host)) {
    throw invalid(
      `without TLS the console listens on loopback only, not on ${host}: give --tls-cert and --tls-key, or let a proxy ` +
        "on this machine speak TLS",
    );
  }
  if (!address && /^(?:0\.0\.0\.0|::)$/.test(host)) {
    throw invalid("--address: how people's browsers name this console, such as https://console.example.org:8443");
  }
  const users = new Users(options.users, log);
  let origin = address === undefined ? "" : originOf(address);
  const server: Server = tls
    ? createTls({ ...filesOf(tls), minVersion: "TLSv1.2", maxHeaderSize: MAX_HEADERS })
    : createPlain({ maxHeaderSize: MAX_HEADERS });
  await listen(server, host, port, "choose another port with --listen");
  const open = (server.address() as AddressInfo).port;
  if (origin === "") origin = originOf(`${tls ? "https" : "http"}://${formatHostPort({ host, port: open })}`);
  const place = { host: new URL(origin).host, origin };
  const fromOf = tls ? peerOf : (request: IncomingMessage) => forwardedFor(request) || peerOf(request);
  const gate = teamAuthenticator({ users, origin, idleHours, clock, fromOf, log });
  const running = serveConsole(server, { ...options, clock, gate, place: () => place });
  const stop = tls ? followFiles(tls, server, clock, log) : () => {};
  return {
    ...running,
    origin,
    async [Symbol.asyncDispose]() {
      stop();
      await running[Symbol.asyncDispose]();
    },
  };
}

function originOf(address: string): string {
  const url = URL.canParse(address) ? new URL(address) : undefined;
  const isPlain = url?.pathname === "/" && url.search === "" && url.hash === "" && url.username === "";
  if (!url || !isPlain || !/^https?:$/.test(url.protocol)) {
    throw invalid(`--address ${address}: expected https://NAME or https://NAME:PORT, and nothing behind it`);
  }
  // Browsers keep cookies of signed-in people for secure places only.
  if (url.protocol === "http:" && !isLoopback(unbracket(url.hostname))) {
    throw invalid(`--address ${address}: browsers reach the console by https`);
  }
  return url.origin;
}

const peerOf = ({ socket }: IncomingMessage): string => (socket.remoteAddress ?? "").replace(/^::ffff:/, "");

/** The last entry is the proxy's own; those before it are whatever the client has sent. */
const forwardedFor = ({ headers }: IncomingMessage): string =>
  String(headers["x-forwarded-for"] ?? "")
    .split(",")
    .at(-1)
    ?.trim() ?? "";

function filesOf({ cert, key }: { readonly cert: string; readonly key: string }) {
  return { cert: readFileSync(cert), key: readFileSync(key) };
}

/** A certificate that is renewed goes into use without a restart. */
function followFiles(
  tls: { readonly cert: string; readonly key: string },
  server: Server,
  clock: Clock,
  log: (text: string) => void,
): () => void {
  const stamp = () => [tls.cert, tls.key].map((path) => statSync(path).mtimeMs).join();
  let seen = stamp();
  return clock.every(RENEWAL_MS, () => {
    try {
      const now = stamp();
      if (now === seen || !("setSecureContext" in server)) return;
      (server as ReturnType<typeof createTls>).setSecureContext({ ...filesOf(tls), minVersion: "TLSv1.2" });
      seen = now;
      log("the new certificate is in use");
    } catch (error) {
      log(`the certificate is not read again: ${messageOf(error)}`);
    }
  });
}
