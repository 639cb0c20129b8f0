/**
 * A single host with one engine, for one test file. `--docker` runs Docker Engine instead of Skein: every
 * assertion must hold there too, or be listed in docs/reference/differences.md if users would notice.
 */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { provisionImages } from "../../src/lab/demo.ts";
import { down, hostOf, type Lab, up } from "../../src/lab/lab.ts";
import { type ProcessOutput, runCommand } from "../../src/lab/process.ts";
import { labSpec } from "../../src/lab/spec.ts";
import { flags } from "./flags.ts";
import { TestLab } from "./lab.ts";
import { seed } from "./preloaded-data.ts";
import { bundledDir } from "../../src/base/process/programs.ts";
import { debianCliDir } from "./programs.ts";
import { HANG_TIMEOUT_MS } from "./wait.ts";

export const control = flags.docker === true;
/** Skips a test of a Skein-only feature when running against Docker. */
export const skipControl = control ? { skip: "Skein's own" } : {};

/** The `docker` CLIs on this machine, one per version, in `PATH` order. */
export const clis: readonly (readonly [version: string, path: string])[] = [
  ...new Map(
    [...(process.env.PATH ?? "").split(":"), "/usr/local/bin", "/usr/bin", "/usr/local/lib/skein", debianCliDir]
      .filter((dir) => dir !== bundledDir())
      .map((dir) => join(dir, "docker"))
      .filter((path) => existsSync(path))
      .map((path) => [execFileSync(path, ["--version"], { encoding: "utf8" }).trim(), path] as const),
  ),
];
assert.ok(clis.length > 0, "there is no docker command line");
/** The major version of the CLI that tests use. Debian 12 has 20; older ones lack flags and have their own bugs. */
export const cliRelease = Number(/version (\d+)/.exec(clis[0]?.[0] ?? "")?.[1]);
/** Picks the expected value where CLI 20 prints its own message and later versions pass on the engine's. */
export const byCli = <T>(later: T, of20: T): T => (cliRelease > 20 ? later : of20);

export class EngineHost extends TestLab {
  readonly scratch = mkdtempSync(join(tmpdir(), "skein-e2e-"));

  static async make(name: string, subnet: string): Promise<EngineHost> {
    await down(name);
    const { hosts } = labSpec({ name, subnet, hosts: ["host"] });
    if (!control) seed(hosts, ["basic"]);
    const lab: Lab = await up({ name, subnet, names: ["host"], ...(control && { dockerd: ["host"] }) });
    await provisionImages(lab, "basic");
    return new EngineHost(lab);
  }

  get address(): string {
    return this.host("host").address;
  }

  /** Returns the arguments of a `docker …` command that uses this test's own credentials. */
  command(args: readonly string[], cli = clis[0]?.[1] ?? "docker"): string[] {
    return [cli, "--config", join(this.scratch, "config"), "-H", `unix://${this.host("host").socket}`, ...args];
  }

  attempt(...args: string[]): Promise<ProcessOutput> {
    return runCommand(this.command(args), { timeoutMs: HANG_TIMEOUT_MS });
  }

  /** Like `attempt`, with the given CLI. */
  attemptWith(cli: string, ...args: string[]): Promise<ProcessOutput> {
    return runCommand(this.command(args, cli), { timeoutMs: HANG_TIMEOUT_MS });
  }

  async docker(...args: string[]): Promise<string> {
    const { code, stdout, stderr } = await this.attempt(...args);
    assert.equal(code, 0, `docker ${args.join(" ")}: ${stderr}${stdout}`);
    return stdout.trim();
  }

  async json<T>(...args: string[]): Promise<T> {
    return JSON.parse(await this.docker(...args)) as T;
  }

  inspect(ref: string, format: string): Promise<string> {
    return this.docker("inspect", "-f", format, ref);
  }

  /** The host's state: its namespaces and its daemon. */
  get state() {
    return hostOf(this.lab, "host").state;
  }

  /** Runs `ctr …` against the engine's containerd. */
  async ctr(...words: string[]): Promise<string> {
    const address = `${this.host("host").runDir}/containerd/containerd/containerd.sock`;
    const { code, stdout, stderr } = await runCommand(["ctr", "--address", address, "--namespace", "skein", ...words]);
    assert.equal(code, 0, stderr);
    return stdout;
  }

  /**
   * Triggers containerd's garbage collection. Its own interval is 250 times the duration of a collection, which is
   * minutes on a busy machine.
   */
  async collect(): Promise<void> {
    await this.ctr("leases", "create", "--id", "collecting");
    await this.ctr("leases", "delete", "--sync", "collecting");
  }

  /** Removes all containers. */
  async clear(): Promise<void> {
    const ids = (await this.docker("ps", "-aq")).split("\n").filter(Boolean);
    if (ids.length) await this.docker("rm", "-fv", ...ids);
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    await super[Symbol.asyncDispose]();
    rmSync(this.scratch, { recursive: true, force: true });
  }
}
