/**
 * One table of daily steps, for `docker compose` and for Skein. Each project has a built service `web`, which serves its
 * release, a mounted file and the rows of a pulled service `db`.
 */
import assert from "node:assert/strict";
import { dockerOk } from "../../src/lab/docker.ts";
import { type ProcessOutput, runCommand } from "../../src/lab/process.ts";
import type { ProjectFiles } from "./compose-project.ts";
import type { TestLab } from "./lab.ts";
import { powerOff, powerOn } from "./machines.ts";
import { eventually, HANG_TIMEOUT_MS } from "./wait.ts";

export interface Product {
  /** An image with the server, its clients and BusyBox. */
  readonly image: string;
  /** The settings of the service `db`, which must keep its data in the volume `data`. */
  readonly db: object;
  /** Shell commands that store the row `$1`, and that print the rows. */
  readonly write: string;
  readonly read: string;
  readonly files?: ProjectFiles;
}

/** What a user sees after a step. `process` and `hostname` are those of `db`, compared with the step before. */
interface Outcome {
  /** The release of `web`, the mounted file and the rows; "" if nothing answers. */
  readonly answer: string;
  /** The release of the image that `db` runs; "" if it does not run. */
  readonly image: string;
  readonly process: "same" | "new" | "none";
  readonly hostname: "same" | "new" | "none";
}

interface DailyStep {
  readonly name: string;
  readonly before?: (project: DailyProject) => unknown;
  /** Command lines. `DB` stands for the container of `db`, and `NAME` for the project's name. */
  readonly compose?: string;
  readonly skein?: string;
  /** The end of the command's output. */
  readonly prints?: string;
  /** Cuts the power of the hosts that run `db`, once for all projects. */
  readonly reboots?: boolean;
  /** The outcome under Compose. */
  readonly outcome: Outcome;
  /** How Skein differs, and the words of the manual that say so. */
  readonly difference?: { readonly outcome: Partial<Outcome>; readonly manual: string };
}

const up = { compose: "docker compose up -d --build", skein: "skein deploy --yes" };
const both = (line: string) => ({ compose: `docker compose ${line}`, skein: `skein compose ${line}` });
const sees = (answer: string, image: string, process: Outcome["process"], hostname: Outcome["hostname"] = "same") => ({
  outcome: { answer, image, process, hostname },
});
const isDown = sees("", "", "none", "none");
const keepsHostname = { outcome: { hostname: "same" }, manual: "A pinned replica keeps its host name" } as const;

export const dailySteps: readonly DailyStep[] = [
  { name: "the first start", ...up, ...sees("web1 text1", "1", "new", "new") },
  { name: "a one-off stores a row", ...both("run --rm web store one"), ...sees("web1 text1 one", "1", "same") },
  {
    name: "the registry's tag moves, and the source is edited",
    before: (project) => Promise.all([project.publish("2"), project.write({ "web/release": "web2" })]),
    ...up,
    ...sees("web2 text1 one", "1", "same"),
  },
  { name: "stop", ...both("stop"), ...isDown },
  {
    name: "a one-off fails while the project is stopped",
    ...both("run --rm --no-deps -e A=b web sh -c 'cat /release -; echo $A; exit 3' <text; echo $?"),
    prints: "web2text1b\n3\n",
    ...isDown,
  },
  { name: "start, of one service with its dependency", ...both("start web"), ...sees("web2 text1 one", "1", "new") },
  {
    name: "a mounted file is edited, then restart",
    before: (project) => project.write({ text: "text2" }),
    ...both("restart"),
    ...sees("web2 text2 one", "1", "new"),
    difference: { outcome: { answer: "web2 text1 one" }, manual: "An edited file that became a config or a secret" },
  },
  { name: "the unchanged project is started again", ...up, ...sees("web2 text2 one", "1", "same") },
  {
    name: "the database exits",
    compose: "docker exec DB kill 1; true",
    skein: "docker exec DB kill 1; true",
    ...sees("web2 text2 one", "1", "new"),
  },
  { name: "its host loses power", reboots: true, ...sees("web2 text2 one", "1", "new") },
  {
    name: "stop, pull, and start the upgrade",
    compose: "docker compose stop && docker compose pull db && docker compose up -d",
    skein: "skein compose stop && skein deploy --yes --pull db",
    ...sees("web2 text2 one", "2", "new", "new"),
    difference: keepsHostname,
  },
  {
    name: "a second row, and down",
    before: (project) => project.publish("3"),
    compose: "docker compose run --rm web store two && docker compose down",
    // The CLI's `stack rm --detach=false` counts an ended task again in each poll, so it can return early or never.
    skein: "skein compose run --rm web store two && skein compose stop && docker stack rm NAME",
    ...isDown,
  },
  { name: "up after down", ...up, ...sees("web2 text2 one two", "2", "new", "new"), difference: keepsHostname },
];

export interface DailyClient {
  /** Writes files into the project's directory. */
  write(files: ProjectFiles): void;
  /** The arguments that run a command line there, with `docker` and `skein` connected to the project's engine. */
  command(line: string): readonly string[];
}

export interface DailySetting {
  readonly lab: TestLab;
  readonly registry: string;
  readonly tool: "compose" | "skein";
  readonly name: string;
  readonly port: number;
  readonly product: Product;
  readonly client: DailyClient;
}

/** The lab's hosts. `builder` publishes the images, and `docker` runs Docker Engine; neither is in the swarm. */
export const dailyHosts = { compose: { front: "docker", db: "docker" }, skein: { front: "manager", db: "worker-1" } };
const TIMEOUT_MS = 5 * HANG_TIMEOUT_MS;

export class DailyProject {
  readonly setting: DailySetting;
  #last = { started: "", hostname: "" };

  constructor(setting: DailySetting) {
    this.setting = setting;
  }

  get #image(): string {
    return `${this.setting.registry}/${this.setting.name}`;
  }

  write(files: ProjectFiles): void {
    this.setting.client.write(files);
  }

  /** Points the tag of `db` in the registry at another release. */
  async publish(release: string): Promise<void> {
    const { lab, product, name } = this.setting;
    const docker = (...args: string[]) => dockerOk(lab.host("builder"), args, { timeoutMs: TIMEOUT_MS });
    await docker("create", "--name", `${name}-${release}`, "--label", `release=${release}`, product.image);
    await docker("commit", `${name}-${release}`, this.#image);
    await docker("push", this.#image);
  }

  async prepare(): Promise<void> {
    const { product, port } = this.setting;
    const common = { init: true, restart: "always" };
    const deploy = { placement: { constraints: [`node.hostname==${dailyHosts.skein.db}`] } };
    const web = {
      ...common,
      build: "web",
      command: "httpd -f -h /www",
      ports: [`${port}:80`],
      volumes: ["./text:/text:ro"],
      depends_on: { db: { condition: "service_healthy" } },
    };
    const db = { ...common, image: this.#image, deploy, ...product.db };
    this.write({
      ...product.files,
      "compose.yaml": { services: { web, db }, volumes: { data: {} } },
      "web/Dockerfile": `FROM ${product.image}\nCOPY release /\nCOPY --chmod=755 store /usr/bin/\nCOPY --chmod=755 index.cgi /www/cgi-bin/`,
      "web/store": `#!/bin/sh\n${product.write}`,
      "web/index.cgi": `#!/bin/sh\nprintf 'Content-Type: text/plain\\r\\n\\r\\n'\necho $(cat /release) $(cat /text) $(${product.read})`,
      "web/release": "web1",
      text: "text1",
    });
    await this.publish("1");
  }

  async #container(): Promise<string> {
    const { lab, tool, name } = this.setting;
    const filter = tool === "skein" ? `name=^${name}_db\\.1\\.` : `name=^${name}-db-1$`;
    const { code, stdout, stderr } = await lab.try(dailyHosts[tool].db, "ps", "--quiet", "--filter", filter);
    assert.equal(code, 0, stderr);
    return stdout.trim();
  }

  shell(line: string): Promise<ProcessOutput> {
    const { client, tool, name } = this.setting;
    const full = line.replace("DB", tool === "skein" ? "NAME_db.1" : "NAME-db-1").replaceAll("NAME", name);
    return runCommand(client.command(full), { timeoutMs: TIMEOUT_MS });
  }

  async take(step: DailyStep): Promise<void> {
    const { lab, tool, name, port } = this.setting;
    await step.before?.(this);
    const line = step[tool];
    if (line) {
      const { code, stdout, stderr } = await this.shell(line);
      assert.ok(
        code === 0 && stdout.endsWith(step.prints ?? ""),
        `${name}: ${line}: status ${code}\n${stdout}${stderr}`,
      );
    }
    const { front, db } = dailyHosts[tool];
    const expected = { ...step.outcome, ...(tool === "skein" && step.difference?.outcome) };
    const check = async () => {
      const answer = (await lab.in(front, "curl", "-sfm30", `127.0.0.1:${port}`)).stdout.trim();
      const container = await this.#container();
      const format = "--format={{.Config.Labels.release}} {{.State.StartedAt}} {{.Config.Hostname}}";
      const [image = "", started = "", hostname = ""] = container
        ? (await lab.try(db, "inspect", format, container)).stdout.trim().split(" ")
        : [];
      const change = (now: string, before: string) => (now === "" ? "none" : now === before ? "same" : "new");
      const process = change(started, this.#last.started);
      assert.deepEqual(
        { name, answer, image, process, hostname: change(hostname, this.#last.hostname) },
        { name, ...expected },
      );
      if (container) this.#last = { started, hostname };
      return true;
    };
    // A script may rely on a stop as soon as the command has returned.
    await (expected.process === "none" ? check() : eventually(`${name} after: ${step.name}`, check, TIMEOUT_MS));
  }
}

/** Takes all projects through a step, and lets each finish before it reports a failure. */
export async function takeDailyStep(lab: TestLab, projects: readonly DailyProject[], step: DailyStep): Promise<void> {
  if (step.reboots) {
    for (const host of new Set(projects.map(({ setting }) => dailyHosts[setting.tool].db))) {
      await powerOff(lab, host);
      await powerOn(lab, host);
    }
  }
  const results = await Promise.allSettled(projects.map((project) => project.take(step)));
  const failures = results.flatMap((result) => (result.status === "rejected" ? String(result.reason.message) : []));
  assert.ok(failures.length === 0, failures.join("\n\n"));
}

/** Forms a swarm of `manager` and `worker-1` only. */
export async function formDailySwarm(lab: TestLab): Promise<void> {
  const { address } = lab.host("manager");
  await lab.ok("manager", "swarm", "init", "--advertise-addr", address);
  const token = await lab.ok("manager", "swarm", "join-token", "-q", "worker");
  await lab.ok("worker-1", "swarm", "join", "--token", token, `${address}:2377`);
}

export const portCheck = (port: number) => ({
  test: `nc -w 2 127.0.0.1 ${port} </dev/null`,
  interval: "5s",
  timeout: "30s",
  start_period: "10m",
  start_interval: "1s",
});
