/**
 * `skein console`: a page in the browser, served by this process for as long as it runs; to this machine alone by a link, or
 * with `--listen` to a team that signs in.
 */
import { isIP } from "node:net";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { Command, InvalidArgumentError } from "commander";
import { invalid } from "../base/errors.ts";
import { splitHostPort } from "../base/net/host-port.ts";
import { startConsole } from "../console/single-user.ts";
import { call, type EngineAddress, targetOf } from "../console/client.ts";
import { hashPassword } from "../console/team/passwords.ts";

interface ConsoleChoice {
  readonly host?: string;
  readonly port?: number;
  readonly change?: boolean;
  readonly nodeAddress?: string;
  readonly listen?: ListenAddress;
  readonly address?: string;
  readonly users?: string;
  readonly tlsCert?: string;
  readonly tlsKey?: string;
  readonly sessionHours?: number;
}

interface ListenAddress {
  readonly host: string;
  readonly port: number;
}

const PORT = 7373;
const built = join(import.meta.dirname, "../../dist/console");
/** In an image all of it is in one directory. */
const files = existsSync(join(import.meta.dirname, "index.html")) ? import.meta.dirname : built;
const say = (text: string) => void process.stdout.write(`${text}\n`);

function parsePort(text: string): number {
  const port = Number(text);
  if (!/^\d+$/.test(text) || port > 65535) throw new InvalidArgumentError("expected a port, or 0 for any free one");
  return port;
}

function parseListen(text: string): ListenAddress {
  const { host, port } = splitHostPort(text) ?? {};
  if (!host || port === undefined || /[/\s]/.test(host) || (text.startsWith("[") && !isIP(host)))
    throw new InvalidArgumentError("expected ADDRESS:PORT, such as 0.0.0.0:8443");
  return { host, port: parsePort(String(port)) };
}

function parseHours(text: string): number {
  const hours = Number(text);
  if (text.trim() === "" || !(hours > 0 && hours <= 168)) throw new InvalidArgumentError("expected hours, up to 168");
  return hours;
}

export function consoleCommand(): Command {
  return new Command("console")
    .description("a page in the browser: services, networks, nodes, and what is wrong with them")
    .option("--change", "allow changes from the page; without it the page only looks")
    .option("--port <port>", `port on 127.0.0.1, default ${PORT}`, parsePort)
    .option("--node-address <address>", "where your browser reaches published ports; default the node's own address")
    .option("-H, --host <socket>", "the engine to ask; default DOCKER_HOST, else this machine's own")
    .option("--listen <address:port>", "serve a team: people sign in, and --users says who may do what", parseListen)
    .option("--users <file>", "with --listen: who may come in, and as what")
    .option("--tls-cert <file>", "with --listen: certificate of the console (PEM)")
    .option("--tls-key <file>", "with --listen: its key (PEM)")
    .option("--address <url>", "with --listen: how browsers name it, such as https://console.example.org")
    .option("--session-hours <hours>", "with --listen: signed out after so long without use, default 12", parseHours)
    .addCommand(
      new Command("password")
        .description("read a password from standard input and print its line for the users' file")
        .action(async () => say(await hashPassword(await readPassword()))),
    )
    .action(async (options: ConsoleChoice) => {
      const target = targetOf(options.host, process.env);
      const { listen } = options;
      refuseIdle(options);
      await call(target, { path: "/version" });
      await (listen ? serveTeam(target, listen, options) : serveOne(target, options));
    });
}

/** An option that would mean nothing is a mistake of whoever gave it. */
function refuseIdle({ listen, ...options }: ConsoleChoice): void {
  const [ofTeam, ofOne] = [
    ["users", "tlsCert", "tlsKey", "address", "sessionHours"],
    ["change", "port"],
  ] as const;
  const flag = (name: string) => `--${name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`;
  const idle = (listen ? ofOne : ofTeam).find((name) => options[name] !== undefined);
  if (idle) throw invalid(listen ? `${flag(idle)} does not go with --listen` : `${flag(idle)} needs --listen`);
  if (listen && !options.users) throw invalid("--listen needs --users: nobody comes in without signing in");
  if (Boolean(options.tlsCert) !== Boolean(options.tlsKey)) throw invalid("--tls-cert and --tls-key go together");
}

const ended = () =>
  new Promise<void>((resolve) => {
    for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const) process.once(signal, () => resolve());
  });

async function serveOne(target: EngineAddress, options: ConsoleChoice): Promise<void> {
  const { change = false, nodeAddress, port = PORT } = options;
  await using console = await startConsole({ target, files, port, change, nodeAddress });
  say(console.link());
  say(`${change ? "The page can change the swarm." : "The page only looks."} The link works once, for five minutes.`);
  say(`Enter: another link. Ctrl-C: end. From another machine: ssh -L ${console.port}:127.0.0.1:${console.port} …`);
  const input = createInterface({ input: process.stdin });
  input.on("line", () => say(console.link()));
  await ended();
  input.close();
}

async function serveTeam(target: EngineAddress, listen: ListenAddress, options: ConsoleChoice): Promise<void> {
  const { address, nodeAddress, sessionHours, tlsCert, tlsKey, users = "" } = options;
  // Loaded for teams only: one person's link is there sooner.
  const { startTeamConsole } = await import("../console/team/team.ts");
  await using console = await startTeamConsole({
    ...{ target, files, address, nodeAddress, users, ...listen },
    ...(tlsCert && tlsKey && { tls: { cert: tlsCert, key: tlsKey } }),
    ...(sessionHours !== undefined && { idleHours: sessionHours }),
    log: say,
  });
  say(`The console is at ${console.origin}/`);
  await ended();
}

/** Typed where there is a terminal, without being shown. */
async function readPassword(): Promise<string> {
  const { stdin } = process;
  if (stdin.isTTY) process.stderr.write("Password: ");
  stdin.setRawMode?.(true);
  let typed = "";
  try {
    for await (const part of stdin.setEncoding("utf8")) {
      for (const letter of String(part)) {
        if (letter === "\r" || letter === "\n") return typed;
        if (letter === "\u0003") throw invalid("given up");
        typed = letter === "\u007f" ? typed.slice(0, -1) : typed + letter;
      }
    }
    return typed;
  } finally {
    stdin.setRawMode?.(false);
    if (stdin.isTTY) process.stderr.write("\n");
  }
}
