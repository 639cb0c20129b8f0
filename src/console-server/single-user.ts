/**
 * The single-user console. It listens only on 127.0.0.1 and is started by a user who already has access to the engine's
 * socket. A one-time link grants access.
 */
import { setMaxListeners } from "node:events";
import { createServer, type IncomingMessage } from "node:http";
import type { AddressInfo } from "node:net";
import { userInfo } from "node:os";
import { type Clock, systemClock } from "../base/time/clock.ts";
import { SkeinError } from "../base/errors.ts";
import type { EngineAddress } from "../base/engine-client.ts";
import { SessionTokens } from "./session-tokens.ts";
import { type Authenticator, pageJson, openRoute } from "./routes.ts";
import { listenOnPort, MAX_HEADERS, type RunningConsole, serveConsole } from "./server.ts";

const LOOPBACK = "127.0.0.1";

export interface ConsoleOptions {
  readonly target: EngineAddress;
  /** The directory of the page's static files. */
  readonly files: string;
  /** 0 selects any free port. */
  readonly port: number;
  /** If false, the server rejects all changes. */
  readonly change: boolean;
  /** The address for links to published ports; undefined selects the node's address. */
  readonly nodeAddress?: string | undefined;
  readonly clock?: Clock;
}

export interface Console extends RunningConsole {
  /** Creates a link that opens one session. */
  link(): string;
  readonly port: number;
}

const keyIn = ({ headers }: IncomingMessage): string => /^Bearer (.+)$/.exec(headers.authorization ?? "")?.[1] ?? "";

/** Authenticates the holder of a link as the user who runs the command. */
export function linkAuthenticator(
  keys: SessionTokens,
  change: boolean,
  name = process.env.SUDO_USER || userInfo().username,
): Authenticator {
  const role = change ? "admin" : "logs";
  // The session lasts as long as the process. A tab keeps its input across a restart with the same role.
  const session = { sessionId: role, ended: new AbortController().signal, noteActivity: () => {} };
  setMaxListeners(0, session.ended);
  const person = { name, from: "skein console", role, ...session } as const;
  return {
    routes: [
      openRoute("GET", "/session", () => pageJson({ by: "link" })),
      openRoute("POST", "/session", ({ body }) => {
        const { key = "", by = "" }: { key?: unknown; by?: unknown } =
          typeof body === "object" && body !== null ? body : {};
        const session = keys.open(String(key), String(by));
        if (session) return pageJson({ session });
        throw new SkeinError("unauthorized", "this link has already been used or is older than five minutes");
      }),
    ],
    userOf: (request, token = keyIn(request)) => (keys.isSession(token) ? person : undefined),
    roleError: () => "this console is read-only; start it with skein console --change",
  };
}

export async function startConsole(options: ConsoleOptions): Promise<Console> {
  const { change, clock = systemClock } = options;
  const keys = new SessionTokens(clock);
  const server = createServer({ maxHeaderSize: MAX_HEADERS });
  let host = "";
  const place = () => ({ host, origin: `http://${host}` });
  const running = serveConsole(server, { ...options, clock, gate: linkAuthenticator(keys, change), place });
  // Always bind to loopback: access to the console is access to the engine.
  await listenOnPort(
    server,
    LOOPBACK,
    options.port,
    "is another console open? Choose another port with --port, or 0 for any",
  );
  const { port } = server.address() as AddressInfo;
  host = `${LOOPBACK}:${port}`;
  return { ...running, port, link: () => `http://${host}/#${keys.link()}` };
}
