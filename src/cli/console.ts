/**
 * `skein console`: serves the web console from this process. By default it listens on loopback and grants access
 * through a one-time link; with `--listen` it serves a team whose members sign in.
 */
import { isIP } from "node:net";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { Command, InvalidArgumentError } from "commander";
import { invalid } from "../base/errors.ts";
import { splitHostPort } from "../base/net/host-port.ts";
import { call, type EngineAddress } from "../base/engine-client.ts";
import { hashPassword } from "../console-server/team/passwords.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "./engine-selection.ts";
import { readSecret } from "./secret-input.ts";
import { writeStdout } from "./output.ts";

interface ConsoleFlags extends EngineFlags {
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
/** In the container image, the page's files are in the same directory as the server. */
const files = existsSync(join(import.meta.dirname, "index.html")) ? import.meta.dirname : built;
const print = (text: string) => void writeStdout(`${text}\n`);

function parsePort(text: string): number {
  const port = Number(text);
  if (!/^\d+$/.test(text) || port > 65535) throw new InvalidArgumentError("expected a port, or 0 for any free port");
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
    .description("serve the web console for services, networks, nodes, logs and events")
    .option("--change", "allow changes and terminals; otherwise the console is read-only")
    .option("--port <port>", `port on 127.0.0.1, default ${PORT}`, parsePort)
    .option("--node-address <address>", "address for links to published ports (default: the node's address)")
    .option(...hostOption)
    .option(...contextOption)
    .option(
      "--listen <address:port>",
      "serve a team on this address; users must sign in (requires --users)",
      parseListen,
    )
    .option("--users <file>", "with --listen: YAML file of users and their roles")
    .option("--tls-cert <file>", "with --listen: TLS certificate (PEM)")
    .option("--tls-key <file>", "with --listen: TLS private key (PEM)")
    .option("--address <url>", "with --listen: public URL of the console, such as https://console.example.org")
    .option("--session-hours <hours>", "with --listen: idle timeout of a session, default 12", parseHours)
    .addCommand(
      new Command("password")
        .description("read a password from standard input and print its hash for the users file")
        .action(async () => print(await hashPassword(await readSecret("Password: ")))),
    )
    .action(async (options: ConsoleFlags) => {
      const target = engineOf(options);
      const { listen } = options;
      rejectUnusedOptions(options);
      await call(target, { path: "/version" });
      await (listen ? serveTeam(target, listen, options) : serveSingleUser(target, options));
    });
}

/** Rejects options that would have no effect in the selected mode. */
function rejectUnusedOptions({ listen, ...options }: ConsoleFlags): void {
  const teamOptions = ["users", "tlsCert", "tlsKey", "address", "sessionHours"] as const;
  const singleUserOptions = ["change", "port"] as const;
  const flag = (name: string) => `--${name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`;
  const unused = (listen ? singleUserOptions : teamOptions).find((name) => options[name] !== undefined);
  if (unused) throw invalid(listen ? `${flag(unused)} cannot be used with --listen` : `${flag(unused)} needs --listen`);
  if (listen && !options.users) throw invalid("--listen needs --users: all users must sign in");
  if (Boolean(options.tlsCert) !== Boolean(options.tlsKey))
    throw invalid("--tls-cert and --tls-key must be used together");
}

const untilSignal = () =>
  new Promise<void>((resolve) => {
    for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const) process.once(signal, () => resolve());
  });

async function serveSingleUser(target: EngineAddress, options: ConsoleFlags): Promise<void> {
  const { change = false, nodeAddress, port = PORT } = options;
  const { startConsole } = await import("../console-server/single-user.ts");
  await using console = await startConsole({ target, files, port, change, nodeAddress });
  print(console.link());
  print(`${change ? "Changes are enabled." : "The console is read-only."} The link works once, for five minutes.`);
  print(
    `Press Enter for a new link, Ctrl-C to exit. From another machine: ssh -L ${console.port}:127.0.0.1:${console.port} …`,
  );
  const input = createInterface({ input: process.stdin });
  input.on("line", () => print(console.link()));
  await untilSignal();
  input.close();
}

async function serveTeam(target: EngineAddress, listen: ListenAddress, options: ConsoleFlags): Promise<void> {
  const { address, nodeAddress, sessionHours, tlsCert, tlsKey, users = "" } = options;
  // Imported lazily, so that the single-user console starts faster.
  const { startTeamConsole } = await import("../console-server/team/team.ts");
  await using console = await startTeamConsole({
    target,
    files,
    address,
    nodeAddress,
    users,
    ...listen,
    ...(tlsCert && tlsKey && { tls: { cert: tlsCert, key: tlsKey } }),
    ...(sessionHours !== undefined && { idleHours: sessionHours }),
    log: print,
  });
  print(`The console is at ${console.origin}/`);
  await untilSignal();
}
