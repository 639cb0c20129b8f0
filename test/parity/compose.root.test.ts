/** The daily steps under `docker compose` on Docker Engine and under `skein deploy`, each with Compose 2 and 5. */
import assert from "node:assert/strict";
import { mkdirSync, mkdtempDisposableSync, readFileSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { packageRoot } from "../../src/base/installation.ts";
import { bundledDir } from "../../src/base/process/programs.ts";
import { hostOf } from "../../src/lab/lab.ts";
import { writeProjectFiles } from "../support/compose-project.ts";
import {
  DailyProject,
  dailyHosts,
  dailySteps,
  formDailySwarm,
  type Product,
  portCheck,
  takeDailyStep,
} from "../support/daily-steps.ts";
import { TestLab } from "../support/lab.ts";
import { programsWithCompose5 } from "../support/newer-clients.ts";
import { newerDocker } from "../support/newer-docker.ts";
import { startRegistry } from "../support/registry.ts";

/** A server that appends what it receives on one port to a file, and serves that file on another. */
const product: Product = {
  image: "busybox",
  db: {
    command: [
      "sh",
      "-c",
      "touch /data/rows; nc -ll -p 81 -e sh -c 'head -1 >>/data/rows; sync' & exec httpd -f -h /data",
    ],
    volumes: ["data:/data"],
    healthcheck: portCheck(80),
  },
  write: 'echo "$1" | nc db 81',
  read: "wget -qO- db/rows",
};

const compose5 = programsWithCompose5();
const cleanup = new AsyncDisposableStack();
const projects: DailyProject[] = [];
let lab: TestLab;

before(async () => {
  process.env.SKEIN_LAB_DOCKERD = newerDocker();
  const names = ["manager", "worker-1", "builder", "docker"];
  lab = cleanup.use(await TestLab.up("dailycmp", "10.46.2.0/24", { names, dockerd: ["docker"] }));
  await formDailySwarm(lab);
  const { host, state } = hostOf(lab.lab, "builder");
  const registry = cleanup.use(await startRegistry({ scratch: host.stateDir, state }, 5000, { address: host.address }));
  const root = cleanup.use(mkdtempDisposableSync(join(tmpdir(), "skein-daily-"))).path;
  for (const [version, programs] of Object.entries({ 2: bundledDir(), ...(compose5 && { 5: compose5 }) })) {
    for (const tool of ["compose", "skein"] as const) {
      const name = `${tool}${version}`;
      const config = join(root, `config-${name}`);
      mkdirSync(config);
      symlinkSync(join(programs, "cli-plugins"), join(config, "cli-plugins"));
      const variables = [
        `DOCKER_HOST=unix://${lab.host(dailyHosts[tool].front).socket}`,
        `DOCKER_CONFIG=${config}`,
        `SKEIN_PROGRAMS=${programs}`,
        `PATH=${programs}:${packageRoot}/bin:${process.env.PATH}`,
      ];
      const client = {
        write: writeProjectFiles.bind(undefined, join(root, name)),
        command: (line: string) => ["env", "-C", join(root, name), ...variables, "sh", "-c", line],
      };
      const port = 8200 + projects.length;
      projects.push(new DailyProject({ lab, registry: registry.address, tool, name, port, product, client }));
    }
  }
  await Promise.all(projects.map((project) => project.prepare()));
});
after(() => cleanup.disposeAsync());

test("Compose 5 takes part", {
  skip: !compose5 && "it comes from conda-forge, which needs micromamba, mamba or conda",
}, () => {
  assert.equal(projects.length, 4);
});

test("the manual lists each difference", () => {
  const manual = readFileSync(join(packageRoot, "docs/reference/compose.md"), "utf8");
  for (const { difference } of dailySteps) assert.ok(manual.includes(difference?.manual ?? ""), difference?.manual);
});

for (const step of dailySteps) test(step.name, () => takeDailyStep(lab, projects, step));
