/** Runs scripts on hosts through the user's `ssh`, with one login for each host. */
import { once } from "node:events";
import { rmSync } from "node:fs";
import { join } from "node:path";
import type { Duplex } from "node:stream";
import { text } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";
import { type EngineAddress, LOCAL_SOCKET } from "../../base/engine-client.ts";
import { forbidden, invalid, messageOf, unavailable } from "../../base/errors.ts";
import { SshConnection, sshArguments } from "../../base/net/ssh.ts";
import { readSecret } from "../secret-input.ts";
import { CommandScratch } from "../scratch.ts";

const MARKER = "skein-script";
/**
 * Scripts arrive on standard input, so that their secrets are in no process list, and no login shell must parse them.
 * The loop skips the password if sudo has not asked for it. The rest of the input belongs to the script.
 */
const READER = `sh -c 'while read -r line; do [ "$line" = ${MARKER} ] && break; done; read -r line && eval "$(echo "$line" | base64 -d)"'`;
const SUDO = "sudo -S -p ''";
export const PREAMBLE = `set -e; cd /; umask 022
export LC_ALL=C PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/snap/bin DOCKER_HOST=unix://${LOCAL_SOCKET}\n`;

/** Returns `[USER@]HOST[:PORT]` of a login or of an `ssh://` address. */
export function parseLogin(given: string): string {
  const login = given.startsWith("ssh://") ? (given.split("/")[2] ?? "") : given;
  if (/[/\s]/.test(login)) throw invalid("invalid login: expected [USER@]HOST[:PORT]");
  sshArguments(`ssh://${login}`);
  return login;
}

export class HostSession implements Disposable {
  readonly login: string;
  /** The host's engine. It needs `becomeRoot`. */
  readonly engine: EngineAddress;
  user = "";
  /** The port on which the host's SSH server has accepted this login. */
  sshPort = 22;
  readonly #socket: string;
  readonly #connections = new Set<Duplex>();
  /** Undefined unless scripts run through sudo. */
  #password: string | undefined;

  constructor(login: string, socket: string) {
    this.login = login;
    this.#socket = socket.replaceAll("%", "%%");
    this.engine = { kind: "tunnel", node: login, connect: async () => this.start("exec docker system dial-stdio") };
  }

  #ssh(command: string, options = ["-oControlMaster=no"]): Duplex {
    const connection = new SshConnection().on("error", () => {});
    this.#connections.add(connection.once("close", () => this.#connections.delete(connection)));
    void connection.logIn(["-S", this.#socket, ...options, ...sshArguments(`ssh://${this.login}`, command)]);
    return connection;
  }

  async logIn(): Promise<void> {
    // `cat` ends the login when this process dies.
    const greeting = `sh -c 'echo ${MARKER} $(id -un) $SSH_CONNECTION; exec cat'`;
    const master = this.#ssh(greeting, ["-oControlMaster=yes", "-oControlPersist=no"]);
    const [data = ""] = await Promise.race([once(master, "data"), once(master, "end")]).catch((error) => {
      throw unavailable(`failed to log in to ${this.login}: ${messageOf(error)}`);
    });
    const output = String(data).trim();
    const [marker, user = "", , , , port] = output.split(" ");
    if (marker !== MARKER)
      throw invalid(`${this.login} must run commands without other output, as docker needs it, but printed: ${output}`);
    this.user = user;
    this.sshPort = Number(port) || this.sshPort;
  }

  /** Ends all connections first, because those of a host that has rebooted may hang. */
  async logInAgain(): Promise<void> {
    this[Symbol.dispose]();
    rmSync(this.#socket.replaceAll("%%", "%"), { force: true });
    await this.logIn();
  }

  /** Makes later scripts run as root. On a terminal, it asks for sudo's password if there is one. */
  async becomeRoot(): Promise<void> {
    if (this.user === "root" || this.#password !== undefined) return;
    const failureOf = (command: string, input: string) => text(this.#ssh(command).end(input)).then(() => "", messageOf);
    let password = "";
    let failure = await failureOf("sudo -n sh -c true", "");
    if (failure && process.stdin.isTTY && !(await failureOf("sudo -V", ""))) {
      password = await readSecret(`sudo password of ${this.login}: `);
      failure = await failureOf(`${SUDO} sh -c true`, `${password}\n`);
    }
    if (failure)
      throw forbidden(`${this.login} must be root or have sudo, whose password needs a terminal: ${failure}`);
    this.#password = password;
  }

  /** Returns a script's input and output. If the script fails, the stream fails with its error output. */
  start(script: string): Duplex {
    const connection = this.#ssh(this.#password === undefined ? READER : `${SUDO} ${READER}`);
    connection.write(`${this.#password ?? ""}\n${MARKER}\n${Buffer.from(PREAMBLE + script).toString("base64")}\n`);
    return connection;
  }

  /** Returns a script's output. `purpose` completes the message "failed to …". */
  async run(purpose: string, script: string, input: AsyncIterable<Buffer> | Buffer[] = []): Promise<string> {
    try {
      const connection = this.start(script);
      const [output] = await Promise.all([text(connection), pipeline(input, connection)]);
      return output.trim();
    } catch (error) {
      throw unavailable(`failed to ${purpose} on ${this.login}: ${messageOf(error)}`);
    }
  }

  [Symbol.dispose](): void {
    for (const connection of this.#connections) connection.destroy();
  }
}

export class HostSessions implements Disposable {
  readonly #directory = new CommandScratch("skein-hosts-");
  readonly #sessions = new Map<string, HostSession>();

  /** Call this for one host at a time, because `ssh` may ask about a host key or for a password. */
  async open(login: string): Promise<HostSession> {
    const known = this.#sessions.get(login);
    if (known) return known;
    const session = new HostSession(login, join(this.#directory.path, String(this.#sessions.size)));
    this.#sessions.set(login, this.#directory.resources.use(session));
    await session.logIn();
    return session;
  }

  [Symbol.dispose](): void {
    this.#directory[Symbol.dispose]();
  }
}
