/** Reaches an engine as the Docker CLI does for `ssh://`: the user's `ssh` runs `docker system dial-stdio` on its host. */
import { type ChildProcessWithoutNullStreams, spawn } from "node:child_process";
import { once } from "node:events";
import { Agent } from "node:http";
import { Socket } from "node:net";
import { join } from "node:path";
import { Duplex } from "node:stream";
import { Semaphore } from "../async.ts";
import { errnoOf, invalid } from "../errors.ts";
import { singleQuoted } from "../quoting.ts";

/**
 * The limit on concurrent logins. sshd drops connections while ten are not yet authenticated, and a page of the console
 * opens more than ten.
 */
const MAX_LOGINS = 4;
/**
 * A login counts as finished after this long. Otherwise only the first response would show that it has finished, and a
 * slow request would block other logins.
 */
const LOGIN_MS = 5_000;
/**
 * How long an idle connection is kept. This is below the engine's keep-alive timeout, so that no request is sent on a
 * closing connection.
 */
const IDLE_MS = 60_000;
const MAX_STDERR = 2_000;
/** By default sshd allows ten sessions in one login (`MaxSessions`), and the master process uses one of them. */
const SESSIONS_PER_LOGIN = 9;

/** Returns the arguments of `ssh` for `ssh://[USER@]HOST[:PORT][/SOCKET]`. The default command connects to the engine. */
export function sshArguments(address: string, command?: string): string[] {
  // The error does not quote the address, because it may contain a password.
  const refusal = (why = "expected ssh://[USER@]HOST[:PORT][/SOCKET]") => invalid(`invalid SSH address: ${why}`);
  const url = URL.parse(address);
  if (url?.password) throw refusal("a password is not supported; use a key");
  if (!url || url.search || url.hash || !/^(?:\w[\w.+-]*|\[.+\])$/.test(url.hostname)) throw refusal();
  const [user = "", path = ""] = [url.username, url.pathname].map((part) => {
    try {
      return decodeURIComponent(part);
    } catch {
      throw refusal();
    }
  });
  // The path is quoted because the remote shell parses the command.
  const socket = path.length > 1 ? ` --host ${singleQuoted(`unix://${path}`)}` : "";
  return [
    "-T",
    "-oConnectTimeout=20",
    "-oServerAliveInterval=15",
    ...(user ? ["-l", user] : []),
    ...(url.port ? ["-p", url.port] : []),
    "--",
    url.hostname.replace(/^\[|\]$/g, ""),
    command ?? `docker${socket} system dial-stdio`,
  ];
}

type Done = (error?: Error | null) => void;

/** A stream over the stdin and stdout of one `ssh` process. If `ssh` fails, the stream fails with its message. */
export class SshConnection extends Duplex {
  readonly #started = Promise.withResolvers<ChildProcessWithoutNullStreams>();
  #child: ChildProcessWithoutNullStreams | undefined;
  #idle: NodeJS.Timeout | undefined;

  /** Resolves when the login is over. */
  async logIn(args: readonly string[]): Promise<void> {
    if (this.destroyed) return;
    const child = spawn("ssh", args);
    this.#child = child;
    this.#started.resolve(child);
    let stderr = "";
    child.on("error", (error) => this.destroy(errnoOf(error) === "ENOENT" ? new Error("ssh is not installed") : error));
    child.stderr.on("data", (data) => {
      stderr = (stderr + data).slice(-MAX_STDERR);
    });
    child.stdout.on("data", (data) => this.push(data) || child.stdout.pause());
    // A broken pipe is ignored, because the "close" handler reports why ssh exited.
    child.stdin.on("error", () => {});
    child.on("close", (code, signal) => {
      if (this.#idle) this.destroy();
      else if (code === 0) this.push(null);
      else this.destroy(new Error(stderr.trim() || `ssh exited with ${signal ?? `status ${code}`}`));
    });
    await new Promise((resolve) => {
      child.once("close", resolve).stdout.once("data", resolve);
      setTimeout(resolve, LOGIN_MS).unref();
    });
  }

  /** An idle connection expires, and does not keep the process alive. */
  setIdle(isIdle: boolean): void {
    clearTimeout(this.#idle);
    this.#idle = isIdle ? setTimeout(() => this.destroy(), IDLE_MS).unref() : undefined;
    const pipes = this.#child?.stdio.filter((pipe) => pipe instanceof Socket) ?? [];
    for (const handle of [this.#child, ...pipes]) handle?.[isIdle ? "unref" : "ref"]();
  }

  /** The agent calls this when it reuses the connection. */
  ref(): void {
    this.setIdle(false);
  }

  override _read(): void {
    this.#child?.stdout.resume();
  }

  override _write(data: Buffer, _encoding: string, done: Done): void {
    void this.#started.promise.then(({ stdin }) => stdin.write(data, () => done()));
  }

  override _final(done: Done): void {
    void this.#started.promise.then(({ stdin }) => stdin.end(() => done()));
  }

  override _destroy(error: Error | null, done: Done): void {
    clearTimeout(this.#idle);
    for (const pipe of this.#child?.stdio ?? []) pipe?.destroy();
    if (this.#child?.pid) this.#child.kill();
    done(error);
  }
}

/**
 * An `ssh` process through which others open their sessions without a login. It has a session with the engine too, so
 * it works with a key that allows no other command, and it exits when this process dies and its input closes.
 */
class ControlMaster {
  readonly connection = new SshConnection({ allowHalfOpen: false });
  /** The arguments with which `ssh` uses this master. */
  readonly options: readonly string[];
  readonly loggedIn: Promise<unknown>;
  sessions = 0;

  constructor(args: readonly string[], socket: string) {
    const { connection } = this;
    this.options = ["-S", socket.replaceAll("%", "%%")];
    // The first response shows that the login has succeeded, and later requests keep the engine from closing.
    const ping = () => connection.write("HEAD /_ping HTTP/1.1\r\nHost: skein\r\n\r\n");
    const timer = setInterval(ping, IDLE_MS).unref();
    ping();
    this.loggedIn = Promise.race([once(connection, "data"), once(connection, "close")]);
    connection.on("error", () => {}).on("close", () => clearInterval(timer));
    void connection.logIn([...this.options, "-oControlMaster=yes", "-oControlPersist=no", ...args]);
  }
}

/** Opens connections as sessions of one login. */
class SharedLogin implements Disposable {
  #args: readonly string[];
  readonly #directory: string;
  readonly #masters: ControlMaster[] = [];
  readonly #connections = new Set<SshConnection>();
  #hasUsersMaster: Promise<boolean> | undefined;

  constructor(args: readonly string[], directory: string) {
    this.#args = args;
    this.#directory = directory;
  }

  redirect(args: readonly string[]): void {
    this[Symbol.dispose]();
    this.#args = args;
    this.#hasUsersMaster = undefined;
  }

  async open(connection: SshConnection): Promise<void> {
    this.#connections.add(connection.once("close", () => this.#connections.delete(connection)));
    // A master that the user already has running needs no login at all.
    this.#hasUsersMaster ??= once(spawn("ssh", ["-O", "check", ...this.#args], { stdio: "ignore" }), "close").then(
      ([code]) => code === 0,
      () => false,
    );
    const needsMaster = !(await this.#hasUsersMaster) && !connection.destroyed;
    const master = needsMaster ? this.#reserveSession(connection) : undefined;
    await master?.loggedIn;
    await connection.logIn([...(master?.options ?? []), "-oControlMaster=no", ...this.#args]);
  }

  #reserveSession(user: SshConnection): ControlMaster {
    const master =
      this.#masters.find(({ connection, sessions }) => !connection.destroyed && sessions < SESSIONS_PER_LOGIN) ??
      new ControlMaster(this.#args, join(this.#directory, `ssh${this.#masters.length}`));
    if (!this.#masters.includes(master)) this.#masters.push(master);
    master.sessions++;
    user.once("close", () => master.sessions--);
    return master;
  }

  [Symbol.dispose](): void {
    for (const connection of this.#connections) connection.destroy();
    for (const { connection } of this.#masters) connection.destroy();
  }
}

/** Reuses connections, so that a command that polls logs in only once. */
export class SshAgent extends Agent {
  #args: readonly string[];
  readonly #logins = new Semaphore(() => MAX_LOGINS);
  #shared: SharedLogin | undefined;

  constructor(address: string) {
    super({ keepAlive: true });
    this.#args = sshArguments(address);
  }

  /**
   * Makes concurrent connections share a login too, until the result is disposed, which closes them all. `directory`
   * must be private to the user.
   */
  shareLogin(directory: string): Disposable {
    const shared = new SharedLogin(this.#args, directory);
    this.#shared = shared;
    return {
      [Symbol.dispose]: () => {
        this.#shared = undefined;
        shared[Symbol.dispose]();
      },
    };
  }

  /** Leads later connections to another address. No request may be under way. */
  redirect(address: string): void {
    this.#args = sshArguments(address);
    this.closeIdleConnections();
    this.#shared?.redirect(this.#args);
  }

  /** Closes the connections that are kept for later requests, because each occupies a session. */
  closeIdleConnections(): void {
    for (const connection of Object.values(this.freeSockets).flat()) connection?.destroy();
  }

  override createConnection(): Duplex {
    const connection = new SshConnection({ allowHalfOpen: false });
    const opened = this.#shared?.open(connection) ?? this.#logins.run(() => connection.logIn(this.#args));
    opened.catch((error) => connection.destroy(error));
    return connection;
  }

  override keepSocketAlive(connection: SshConnection): boolean {
    connection.setIdle(true);
    return true;
  }
}
