/**
 * The team console: a standalone HTTPS service. Without TLS it listens only on loopback, behind a TLS-terminating
 * proxy.
 */
import { readFileSync, statSync } from "node:fs";
import { createServer as createPlain, type IncomingMessage, type Server } from "node:http";
import { createServer as createTls } from "node:https";
import type { AddressInfo } from "node:net";
import { type Clock, systemClock } from "../../base/time/clock.ts";
import { invalid, messageOf } from "../../base/errors.ts";
import { formatHostPort } from "../../base/net/host-port.ts";
import type { EngineAddress } from "../../base/engine-client.ts";
import { listenOnPort, MAX_HEADERS, type RunningConsole, serveConsole } from "../server.ts";
import { teamAuthenticator } from "./login.ts";
import { Users } from "./users.ts";
import { isLoopback } from "../../base/net/address.ts";

export interface TeamOptions {
  readonly target: EngineAddress;
  readonly files: string;
  readonly host: string;
  /** 0 selects any free port. */
  readonly port: number;
  readonly tls?: { readonly cert: string; readonly key: string } | undefined;
  /** The public URL, such as "https://console.example.org"; undefined selects the listen address. */
  readonly address?: string | undefined;
  /** The path of the users file. */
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
/** The interval at which the certificate files are checked for renewal. */
const CERT_POLL_INTERVAL_MS = 60_000;

export async function startTeamConsole(options: TeamOptions): Promise<TeamConsole> {
  const { address, clock = systemClock, host, idleHours = DEFAULT_IDLE_HOURS, log = () => {}, port, tls } = options;
  if (!tls && !isLoopback(host)) {
    throw invalid(
      `without TLS the console listens on loopback only, not on ${host}: set --tls-cert and --tls-key, or use a proxy ` +
        "on this machine that terminates TLS",
    );
  }
  if (!address && /^(?:0\.0\.0\.0|::)$/.test(host)) {
    throw invalid(
      "--address is required: set it to the console's public URL, such as https://console.example.org:8443",
    );
  }
  const users = new Users(options.users, log);
  let origin = address === undefined ? "" : originOf(address);
  const server: Server = tls
    ? createTls({ ...filesOf(tls), minVersion: "TLSv1.2", maxHeaderSize: MAX_HEADERS })
    : createPlain({ maxHeaderSize: MAX_HEADERS });
  await listenOnPort(server, host, port, "choose another port with --listen");
  const open = (server.address() as AddressInfo).port;
  if (origin === "") origin = originOf(`${tls ? "https" : "http"}://${formatHostPort({ host, port: open })}`);
  const place = { host: new URL(origin).host, origin };
  const fromOf = tls ? peerOf : (request: IncomingMessage) => forwardedFor(request) || peerOf(request);
  const gate = teamAuthenticator({ users, origin, idleHours, clock, fromOf, log });
  const running = serveConsole(server, { ...options, clock, gate, place: () => place });
  const stop = tls ? watchCertificate(tls, server, clock, log) : () => {};
  return {
    ...running,
    origin,
    async [Symbol.asyncDispose]() {
      stop();
      gate[Symbol.dispose]();
      await running[Symbol.asyncDispose]();
    },
  };
}

function originOf(address: string): string {
  const url = URL.canParse(address) ? new URL(address) : undefined;
  const isPlain = url?.pathname === "/" && url.search === "" && url.hash === "" && url.username === "";
  if (!url || !isPlain || !/^https?:$/.test(url.protocol)) {
    throw invalid(`--address ${address}: expected https://NAME or https://NAME:PORT, without a path`);
  }
  // Browsers store Secure cookies only for HTTPS origins and loopback.
  if (url.protocol === "http:" && !isLoopback(url.hostname)) {
    throw invalid(`--address ${address}: the URL must use https`);
  }
  return url.origin;
}

const peerOf = ({ socket }: IncomingMessage): string => (socket.remoteAddress ?? "").replace(/^::ffff:/, "");

/** Returns the last X-Forwarded-For entry, which the proxy added. Earlier entries are controlled by the client. */
const forwardedFor = ({ headers }: IncomingMessage): string =>
  String(headers["x-forwarded-for"] ?? "")
    .split(",")
    .at(-1)
    ?.trim() ?? "";

function filesOf({ cert, key }: { readonly cert: string; readonly key: string }) {
  return { cert: readFileSync(cert), key: readFileSync(key) };
}

/** Reloads the certificate when its files change, without a restart. */
function watchCertificate(
  tls: { readonly cert: string; readonly key: string },
  server: Server,
  clock: Clock,
  log: (text: string) => void,
): () => void {
  const stamp = () => [tls.cert, tls.key].map((path) => statSync(path).mtimeMs).join();
  let seen = stamp();
  return clock.every(CERT_POLL_INTERVAL_MS, () => {
    try {
      const now = stamp();
      if (now === seen || !("setSecureContext" in server)) return;
      (server as ReturnType<typeof createTls>).setSecureContext({ ...filesOf(tls), minVersion: "TLSv1.2" });
      seen = now;
      log("reloaded the TLS certificate");
    } catch (error) {
      log(`failed to reload the TLS certificate; using the previous one: ${messageOf(error)}`);
    }
  });
}
