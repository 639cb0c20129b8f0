/** A single-node swarm that runs the cases, and records what their processes see and what `inspect` returns. */
import assert from "node:assert/strict";
import { existsSync, readdirSync } from "node:fs";
import { locateProgram } from "../../../src/base/process/programs.ts";
import { dockerCli } from "../../../src/lab/docker.ts";
import { TestLab } from "../../support/lab.ts";
import { eventually } from "../../support/wait.ts";
import { type Case, dockerfiles, setup, variables } from "./cases.ts";
import { type Facts, flatten, type Names, normalize, parseProbe } from "./facts.ts";

/** Skein with that default runtime, or Docker Engine. */
export type Engine = "crun" | "runc" | "docker";

const HOST = "host";
const PROBE = "bash /probe.sh";
/** The probe is the container's first process, so that no shell has changed its environment. */
const COMMAND = `${PROBE} stay`;

export class Subject {
  readonly lab: TestLab;
  readonly engine: Engine;
  #names: Names = [];

  constructor(lab: TestLab, engine: Engine) {
    this.lab = lab;
    this.engine = engine;
  }

  static async up(engine: Engine, subnet: string, cleanup: AsyncDisposableStack): Promise<Subject> {
    // crun is named as a program, because runc would take the place of a version with known faults.
    const settings = { "default-runtime": engine, runtimes: { crun: { path: locateProgram("crun") } } };
    const options = engine === "docker" ? { dockerd: [HOST] } : { settings };
    const lab = cleanup.use(await TestLab.up(`by${engine}`, subnet, { names: [HOST], ...options }));
    const subject = new Subject(lab, engine);
    await subject.#prepare();
    return subject;
  }

  async #prepare(): Promise<void> {
    const { address, stateDir, runDir, cgroup } = this.lab.host(HOST);
    await this.#shell("ip route del default");
    await this.lab.swarm();
    const own = this.engine === "docker" ? "/docker" : "";
    const names: [string, string][] = [
      [stateDir + own, "DATA"],
      [runDir + own, "RUN"],
      [cgroup.replace(/^\/?/, "/"), "/CGROUP"],
      [address.replace(/\d+$/, ""), "LAB."],
    ];
    for (const [tag, dockerfile] of Object.entries(dockerfiles)) await this.#build(tag, dockerfile);
    await this.#shell(setup);
    const namespaces = (pid: string) => `for ns in /proc/${pid}/ns/*; do readlink $ns; done`;
    for (const ns of (await this.#shell(namespaces("$$"))).split("\n")) names.push([ns, "the host's"]);
    const peer = await this.lab.ok(HOST, "inspect", "-f", "{{.State.Pid}}", "peer");
    for (const ns of (await this.#shell(namespaces(peer))).split("\n")) names.push([ns, "the peer's"]);
    const id = await this.lab.ok(HOST, "inspect", "-f", "{{.Id}}", "peer");
    this.#names = [...names, [id, "PEER"], [id.slice(0, 12), "peer's ID"]];
  }

  #build(tag: string, dockerfile: string): Promise<string> {
    return this.#shell(`mkdir -p /run/context; cd /run/context; cp ${import.meta.dirname}/probe.sh .
cat >Dockerfile <<'END'\n${dockerfile}\nEND\nDOCKER_BUILDKIT=0 docker build -t ${tag} .`);
  }

  async #shell(script: string): Promise<string> {
    const disk = readdirSync("/sys/block")
      .map((name) => `/dev/${name}`)
      .find(existsSync);
    const env = { ...variables, DISK: disk, DOCKER_HOST: `unix://${this.lab.host(HOST).socket}`, CLI: dockerCli() };
    const assignments = Object.entries(env).map(([name, value]) => `${name}=${value}`);
    const text = `docker() { "$CLI" "$@"; }\n${script}`;
    const { code, stdout, stderr } = await this.lab.in(HOST, "env", ...assignments, "bash", "--norc", "-ec", text);
    assert.equal(code, 0, `${this.engine}: ${script}\n${stdout.slice(-500)}${stderr}`);
    return stdout.trim();
  }

  /** What a step of the classic builder sees. */
  async recordBuild(): Promise<Facts> {
    const facts = parseProbe(await this.#build("step", `FROM probe\nRUN ["bash", "/probe.sh"]`));
    return normalize(facts, this.#names);
  }

  async record({ name, kind, options, exec = "" }: Case): Promise<Facts> {
    const create = kind === "run" ? "run -d" : "service create -d --no-resolve-image --restart-condition none";
    try {
      await this.#shell(`docker ${create} --name ${name} ${options.replaceAll("\n", " ")} ${COMMAND}`);
      const filter = kind === "run" ? `name=^${name}$` : `label=com.docker.swarm.service.name=${name}`;
      const id = await eventually(`${name} runs`, async () => (await this.#shell(`docker ps -qf ${filter}`)) || false);
      const seen = await eventually(`${name} has reported`, async () => {
        const output = await this.lab.ok(HOST, "logs", id);
        return /^end\b/m.test(output) && output;
      });
      const facts = new Map([
        ...parseProbe(seen),
        ...flatten("inspect", JSON.parse(await this.lab.ok(HOST, "inspect", id))[0]),
        ...parseProbe(await this.#shell(`docker exec ${exec} ${id} ${PROBE} process </dev/null`), "exec "),
      ]);
      return normalize(facts, this.#names);
    } finally {
      await this.lab.try(HOST, ...(kind === "run" ? ["rm", "-fv"] : ["service", "rm"]), name);
      await eventually(
        `${name} is gone`,
        async () => (await this.#shell("docker ps -a --format {{.Names}}")) === "peer",
      );
    }
  }
}
