/** Deploys stacks with the stock CLI, and waits for their tasks. */
import assert from "node:assert/strict";
import { mkdirSync, mkdtempDisposableSync } from "node:fs";
import { join } from "node:path";
import type { LabProject } from "./compose-project.ts";
import type { TestLab } from "./lab.ts";
import { eventually } from "./wait.ts";

export class StackSteps {
  readonly #lab: TestLab;
  readonly #project: LabProject;

  constructor(lab: TestLab, project: LabProject) {
    this.#lab = lab;
    this.#project = project;
  }

  /** Returns what the command prints, with its warnings. */
  deploy(stack: string, file: object, flags = ""): Promise<string> {
    this.#project.write({ [`${stack}.yml`]: file });
    return this.#project.shell(`docker stack deploy -d --resolve-image never ${flags} -c ${stack}.yml ${stack} 2>&1`);
  }

  tasks(service: string, format: string): Promise<string> {
    return this.#lab.ok(
      "manager",
      "service",
      "ps",
      "--no-trunc",
      "-f",
      "desired-state=running",
      "--format",
      format,
      service,
    );
  }

  /** Waits for this many running tasks, and returns their nodes. */
  async nodesOf(service: string, count = 1): Promise<string[]> {
    let last = "";
    const found = await eventually(`${service} has ${count} running tasks`, async () => {
      last = await this.tasks(service, "{{.Node}} {{.CurrentState}} {{.Error}}");
      const nodes = last.match(/^\S+(?= Running)/gm) ?? [];
      return nodes.length === count && nodes;
    }).catch((error) => assert.fail(`${error.message}\n${last}`));
    return [...found];
  }

  async shows(service: string, text: RegExp): Promise<void> {
    let last = "";
    await eventually(`${service} shows ${text}`, async () => {
      last = await this.tasks(service, "{{.Node}} {{.CurrentState}} {{.Error}}");
      return text.test(last);
    }).catch((error) => assert.fail(`${error.message}\n${last}`));
  }

  async remove(stack: string): Promise<void> {
    await this.#lab.ok("manager", "stack", "rm", stack);
    for (const { name } of this.#lab.lab.spec.hosts) {
      const left = async () =>
        (await this.#lab.ok(name, "ps", "-aq", "-f", `name=${stack}_`)) +
        (await this.#lab.ok(name, "network", "ls", "-q", "-f", `name=${stack}_`));
      await eventually(`${stack} has left ${name}`, async () => (await left()) === "");
    }
  }
}

/** A path at which each host has its own directory on a disk, with these subdirectories. Lab hosts share all other files. */
export async function ownDirectories(lab: TestLab, names: readonly string[]): Promise<Disposable & { path: string }> {
  const root = mkdtempDisposableSync("/var/tmp/skein-disks-");
  const path = join(root.path, "srv");
  mkdirSync(path);
  for (const { name: host } of lab.lab.spec.hosts) {
    for (const name of names) mkdirSync(join(root.path, host, name), { recursive: true, mode: 0o777 });
    const script = 'chmod 777 "$0"/* && mount -n --bind "$0" "$1"';
    assert.equal((await lab.in(host, "sh", "-c", script, join(root.path, host), path)).code, 0);
  }
  return { path, [Symbol.dispose]: root.remove };
}
