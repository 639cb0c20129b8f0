/** A Compose project in a directory that a lab's workers cannot see, although lab hosts share one file system. */
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { packageRoot } from "../../src/base/installation.ts";
import { projectRecordName } from "../../src/cli/deploy/project-record.ts";
import { type ProcessOutput, runCommand } from "../../src/lab/process.ts";
import type { TestLab } from "./lab.ts";
import { newerCli } from "./newer-clients.ts";

const TIMEOUT_MS = 400_000;

/** An object is written as JSON, which is YAML too. */
export type ProjectFiles = Readonly<Record<string, string | object>>;

export function writeProjectFiles(directory: string, files: ProjectFiles, mode = 0o644): void {
  for (const [name, content] of Object.entries(files)) {
    const path = join(directory, name);
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, typeof content === "string" ? content : JSON.stringify(content), { mode });
  }
}

export class LabProject implements AsyncDisposable {
  readonly directory: string;
  readonly #root = mkdtempSync(join(tmpdir(), "skein-project-"));
  readonly #docker = newerCli(join(this.#root, "config"));
  readonly #lab: TestLab;
  readonly #name: string;

  private constructor(lab: TestLab, name: string) {
    this.#lab = lab;
    this.#name = name;
    this.directory = join(this.#root, name);
  }

  /** With `isLaptop`, the manager does not see the project either. */
  static async create(lab: TestLab, name: string, files: ProjectFiles, { isLaptop = false } = {}): Promise<LabProject> {
    const project = new LabProject(lab, name);
    project.write(files);
    for (const { name: worker } of lab.lab.spec.hosts.slice(isLaptop ? 0 : 1))
      assert.equal((await lab.in(worker, "mount", "-n", "-t", "tmpfs", "hidden", project.#root)).code, 0);
    return project;
  }

  write(files: ProjectFiles, mode = 0o644): void {
    writeProjectFiles(this.directory, files, mode);
  }

  #command(...words: string[]): string[] {
    return ["env", "-C", this.directory, `DOCKER_HOST=unix://${this.#lab.host("manager").socket}`, ...words];
  }

  deployCommand(...args: string[]): string[] {
    return this.#command(`DOCKER_CONFIG=${this.#root}/none`, join(packageRoot, "bin/skein"), "deploy", ...args);
  }

  tryDeploy(...args: string[]): Promise<ProcessOutput> {
    return runCommand(this.deployCommand(...args), { timeoutMs: TIMEOUT_MS });
  }

  deploy(...args: string[]): Promise<string> {
    return succeed(this.deployCommand(...args));
  }

  /** Runs a command line with `skein`, and the release's `docker` and Compose. */
  shell(line: string): Promise<string> {
    return succeed(this.shellCommand(line));
  }

  tryShell(line: string): Promise<ProcessOutput> {
    return runCommand(this.shellCommand(line), { timeoutMs: TIMEOUT_MS });
  }

  shellCommand(line: string): string[] {
    const variables = [
      `DOCKER_CONFIG=${this.#root}/config`,
      `PATH=${dirname(this.#docker)}:${packageRoot}/bin:${process.env.PATH}`,
    ];
    return this.#command(...variables, "sh", "-c", line);
  }

  /** Runs the commands that a refused deploy prints. */
  async leaveCompose(): Promise<void> {
    const { code, stderr } = await this.tryDeploy("--yes");
    assert.equal(code, 1);
    await this.shell(/still runs under Compose.*deploy again: (.*)/.exec(stderr)?.[1] ?? assert.fail(stderr));
  }

  async taskIds(): Promise<string[]> {
    return (await this.#lab.ok("manager", "stack", "ps", "--quiet", this.#name)).split("\n").sort();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#lab.try("manager", "stack", "rm", this.#name);
    await this.#lab.try("manager", "config", "rm", projectRecordName(this.#name));
    rmSync(this.#root, { recursive: true, force: true });
  }
}

async function succeed(command: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await runCommand(command, { timeoutMs: TIMEOUT_MS });
  assert.equal(code, 0, `${command.join(" ")}\n${stdout}${stderr}`);
  return stdout;
}
