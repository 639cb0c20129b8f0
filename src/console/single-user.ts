/**
 * The console of one person: it runs in the process of `skein console`, for whoever may open the engine's socket anyway, on
 * 127.0.0.1 alone. One comes in by a link that works once.
 */
import { createServer, type IncomingMessage } from "node:http";
import type { AddressInfo } from "node:net";
import { userInfo } from "node:os";
import { type Clock, systemClock } from "../base/time/clock.ts";
import { SkeinError } from "../base/errors.ts";
import type { EngineAddress } from "./client.ts";
import { SessionTokens } from "./session-tokens.ts";
import { type Authenticator, json, openRoute } from "./routes.ts";
import { listen, MAX_HEADERS, type RunningConsole, serveConsole } from "./server.ts";

const LOOPBACK = "127.0.0.1";

export interface ConsoleOptions {
  readonly target: EngineAddress;
  /** Where the page's files are. */
  readonly files: string;
  /** 0: any free one. */
  readonly port: number;
  /** Without it the process passes no change on. */
  readonly change: boolean;
  /** Where published ports are reached from the browser; undefined: at the node's own address. */
  readonly nodeAddress?: string | undefined;
  readonly clock?: Clock;
}

export interface Console extends RunningConsole {
  /** A new link, good for one session. */
  link(): string;
  readonly port: number;
}

const keyIn = ({ headers }: IncomingMessage): string => /^Bearer (.+)$/.exec(headers.authorization ?? "")?.[1] ?? "";

/** Who runs the command: whoever has its link is that person. */
export function linkAuthenticator(
  keys: SessionTokens,
  change: boolean,
  name = process.env.SUDO_USER || userInfo().username,
): Authenticator {
  const person = { name, from: "skein console", role: change ? "own" : "logs" } as const;
  return {
    routes: [
      openRoute("GET", "/session", () => json({ by: "link" })),
      openRoute("POST", "/session", ({ body }) => {
        const { key = "", by = "" }: { key?: unknown; by?: unknown } =
          typeof body === "object" && body !== null ? body : {};
        const session = keys.open(String(key), String(by));
        if (session) return json({ session });
        throw new SkeinError("unauthorized", "this link was used already, or is older than five minutes");
      }),
    ],
    personOf: (request, said = keyIn(request)) => (keys.isSession(said) ? person : undefined),
    remedy: () => "this console only looks: start it with skein console --change",
  };
}

export async function startConsole(options: ConsoleOptions): Promise<Console> {
  const { change, clock = systemClock } = options;
  const keys = new SessionTokens(clock);
  const server = createServer({ maxHeaderSize: MAX_HEADERS });
  let host = "";
  const place = () => ({ host, origin: `http://${host}` });
  const running = serveConsole(server, { ...options, clock, gate: linkAuthenticator(keys, change), place });
  // Never another address: who reaches this reaches the engine.
  await listen(
    server,
    LOOPBACK,
    options.port,
    "is another console open? Choose another port with --port, or 0 for any",
  );
  const { port } = server.address() as AddressInfo;
  host = `${LOOPBACK}:${port}`;
  return { ...running, port, link: () => `http://${host}/#${keys.link()}` };
}
