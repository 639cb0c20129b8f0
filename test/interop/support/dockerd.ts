/** A real Docker Engine in its own network namespace, connected to this one by a veth pair. */
import { execFile, execFileSync, spawn } from "node:child_process";
import { existsSync, mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { outside } from "../../support/external-resources.ts";
import { programsBin } from "../../support/programs.ts";
import { despiteErrors, eventually } from "../../support/wait.ts";

const run = promisify(execFile);
const binary = join(programsBin, "dockerd");

/** Returns the reason to skip these tests, or undefined if they can run. */
export function dockerdMissing(): string | undefined {
  if (process.getuid?.() !== 0) return "needs root";
  if (!existsSync(binary)) return "needs dockerd, which npm run test:integration unpacks";
  return undefined;
}

export class Dockerd implements AsyncDisposable {
  readonly ns: string;
  readonly link: string;
  readonly dir: string;
  /** The engine's address, and this end's. */
  readonly address: string;
  readonly peerAddress: string;
  /** The bridge to which the veth pair is attached. Without one, this end has `peerAddress`. */
  readonly bridge: string | undefined;
  readonly #made = new DisposableStack();
  #pid: number | undefined;
  /** Another release than the default one, with its containerd in `../bin`. */
  program: string | undefined;

  /** `prefix` names the namespace and the links; `subnet` like "10.211.1". */
  constructor(prefix: string, subnet: string, on: { bridge?: string; host?: number; gateway?: number } = {}) {
    this.ns = `${prefix}-dockerd`;
    this.link = `${prefix}-veth`;
    this.bridge = on.bridge;
    this.address = `${subnet}.${on.host ?? 1}`;
    this.peerAddress = `${subnet}.${on.gateway ?? 2}`;
    this.dir = mkdtempSync(join(tmpdir(), `${prefix}-`));
  }

  async start(): Promise<void> {
    const ip = (...args: string[]) => execFileSync("ip", args);
    this.#made.use(outside("netns", this.ns));
    this.#made.use(outside("link", this.link));
    ip("netns", "add", this.ns);
    ip("link", "add", this.link, "type", "veth", "peer", "name", "eth0", "netns", this.ns);
    if (this.bridge) ip("link", "set", this.link, "master", this.bridge);
    else ip("addr", "add", `${this.peerAddress}/24`, "dev", this.link);
    ip("link", "set", this.link, "up");
    ip("-n", this.ns, "addr", "add", `${this.address}/24`, "dev", "eth0");
    ip("-n", this.ns, "link", "set", "eth0", "up");
    ip("-n", this.ns, "link", "set", "lo", "up");
    ip("-n", this.ns, "route", "add", "default", "via", this.peerAddress);
    await this.startDaemon();
  }

  async startDaemon(): Promise<void> {
    const log = openSync(join(this.dir, "log"), "a");
    const options = `--data-root ${this.dir}/data --exec-root ${this.dir}/exec --pidfile ${this.dir}/pid -H unix://${this.dir}/sock`;
    const own = this.program && dirname(this.program);
    const command = own ? `env PATH=${own}/../bin:${own}:$PATH ${this.program}` : binary;
    const script = `mount -t tmpfs tmpfs /run; exec ${command} ${options}`;
    // Kill dockerd when this process exits, because an interrupted run cannot stop it.
    const bound = ["setpriv", "--pdeathsig", "KILL"];
    const child = spawn("nsenter", [`--net=/run/netns/${this.ns}`, "unshare", "-m", ...bound, "sh", "-c", script], {
      stdio: ["ignore", log, log],
    });
    this.#pid = child.pid;
    await eventually(
      "dockerd responds",
      despiteErrors(async () => (await this.docker("version")) !== ""),
    );
  }

  async stopDaemon(signal: "SIGTERM" | "SIGKILL" = "SIGTERM"): Promise<void> {
    const pid = this.#pid;
    if (pid === undefined) return;
    this.#pid = undefined;
    process.kill(pid, signal);
    await eventually("dockerd exits", async () => (!existsSync(`/proc/${pid}`) || isZombie(pid) ? true : undefined));
    rmSync(join(this.dir, "pid"), { force: true });
  }

  /** Runs `docker …` against this engine and returns the trimmed output. */
  async docker(...args: string[]): Promise<string> {
    const { stdout } = await run("docker", ["-H", `unix://${this.dir}/sock`, ...args], { timeout: 30_000 });
    return stdout.trim();
  }

  /** An inspection, parsed. */
  async inspect(...args: string[]): Promise<Record<string, unknown>[]> {
    return JSON.parse(await this.docker(...args)) as Record<string, unknown>[];
  }

  log(): string {
    return readFileSync(join(this.dir, "log"), "utf8");
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stopDaemon().catch(() => this.stopDaemon("SIGKILL"));
    // The engine's containerd is its child and exits with it. Its mounts disappear with its mount namespace.
    this.#made.dispose();
    rmSync(this.dir, { recursive: true, force: true, maxRetries: 10, retryDelay: 200 });
  }
}

function isZombie(pid: number): boolean {
  try {
    return / Z /.test(readFileSync(`/proc/${pid}/stat`, "utf8"));
  } catch {
    return true;
  }
}
