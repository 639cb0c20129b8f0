/**
 * Stacks whose services share volumes, in the shapes of public projects. Each gets a worker, which is scaled to three, and is
 * then removed and deployed again, one service at a time. Nothing waits, and no file has a label.
 */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { LabProject } from "../support/compose-project.ts";
import { posingAs } from "../support/database-images.ts";
import { TestLab } from "../support/lab.ts";
import { StackSteps } from "../support/stack-steps.ts";
import { consistently, eventually } from "../support/wait.ts";

const role = (name: string, ...volumes: string[]) => ({
  image: "alpine",
  init: true,
  restart: "always",
  command: "sleep 1d",
  environment: { ROLE: name },
  volumes,
});
/** A process with the name and the working directory of a server. */
const database = (program: string, mount: string) => ({
  ...role(program, mount),
  command: ["sh", "-c", `cd ${mount.split(":")[1]}; ${posingAs(program)}`],
});
const db = database("postgres", "db:/var/lib/postgresql/data");
const airflow = ["dags:/opt/airflow/dags", "logs:/opt/airflow/logs", "plugins:/opt/airflow/plugins"];

/** The last service is the worker. The first one writes to its first mount. */
const shapes: Record<string, Record<string, ReturnType<typeof role> | typeof db>> = {
  nextcloud: {
    app: role("fpm", "html:/var/www/html"),
    web: role("nginx", "html:/var/www/html:ro"),
    db,
    cron: role("cron", "html:/var/www/html"),
  },
  mastodon: {
    web: role("puma", "system:/mastodon/public/system"),
    redis: database("redis-server", "redis:/data"),
    sidekiq: role("sidekiq", "system:/mastodon/public/system"),
  },
  n8n: { main: role("main", "home:/home/node/.n8n"), db, worker: role("worker", "home:/home/node/.n8n") },
  airflow: {
    api: role("api", ...airflow),
    scheduler: role("scheduler", ...airflow),
    worker: role("celery", ...airflow),
  },
  dify: {
    api: role("api", "storage:/app/api/storage"),
    beat: role("beat", "storage:/app/api/storage"),
    worker: role("worker", "storage:/app/api/storage"),
  },
  windmill: {
    server: role("server", "logs:/tmp/windmill/logs"),
    native: role("native", "cache:/tmp/windmill/cache"),
    worker: role("worker", "logs:/tmp/windmill/logs", "cache:/tmp/windmill/cache"),
  },
};

let lab: TestLab;
before(async () => {
  lab = await TestLab.up("sharing", "10.46.142.0/24", { hosts: 2 });
  await lab.swarm();
});
after(() => lab[Symbol.asyncDispose]());

for (const command of ["docker stack deploy", "skein deploy"]) {
  describe(command, { concurrency: 2 }, () => {
    for (const [shape, all] of Object.entries(shapes)) {
      test(shape, async () => {
        const stack = `${command.split(" ")[0]}-${shape}`;
        await using project = await LabProject.create(lab, stack, { "compose.yaml": {} });
        const steps = new StackSteps(lab, project);
        const names = Object.keys(all);
        const first = names[0] ?? "";
        const worker = names.at(-1) ?? "";
        const path = all[first]?.volumes[0]?.split(":")[1];
        const deploy = async (chosen: readonly string[], workers = 1) => {
          const services = chosen.map((name) => [
            name,
            { ...all[name], deploy: { replicas: name === worker ? workers : 1 } },
          ]);
          const volumes = chosen.flatMap((name) => all[name]?.volumes ?? []).map((mount) => [mount.split(":")[0], {}]);
          const file = { services: Object.fromEntries(services), volumes: Object.fromEntries(volumes) };
          project.write({ "compose.yaml": file });
          const output = await (command === "skein deploy" ? project.deploy("--yes") : steps.deploy(stack, file));
          assert.doesNotMatch(output, /skein\.(placement\.writers|replica\.volumes=separate)/);
          for (const name of chosen) await steps.nodesOf(`${stack}_${name}`, name === worker ? workers : 1);
        };
        const workersSeeTheFile = async () => {
          for (const slot of [1, 2, 3])
            assert.equal(await project.shell(`docker exec ${stack}_${worker}.${slot} cat ${path}/file`), "upload\n");
        };

        await deploy(names.slice(0, -1));
        await project.shell(`docker exec ${stack}_${first}.1 sh -c 'echo upload >${path}/file'`);
        await deploy(names);
        await deploy(names, 3);
        await workersSeeTheFile();
        await steps.remove(stack);
        for (let count = 1; count <= names.length; count++) await deploy(names.slice(-count), 3);
        await workersSeeTheFile();
        await steps.remove(stack);
      });
    }
  });
}

test("a database starts although a client in its image has failed on a volume of both", async () => {
  for (const { name } of lab.lab.spec.hosts) await lab.ok(name, "tag", "alpine", "postgres:17");
  await using project = await LabProject.create(lab, "dumps", {});
  const steps = new StackSteps(lab, project);
  const backup = { image: "postgres:17", command: ["sh", "-c", "exit 1"], volumes: ["dumps:/dumps"] };
  const db = { ...backup, command: ["sh", "-c", posingAs()], volumes: ["data:/data", "dumps:/dumps"] };
  const volumes = { data: {}, dumps: {} };
  await steps.deploy("dumps", { services: { backup }, volumes });
  await eventually("the client has failed", async () =>
    (await lab.ok("manager", "service", "ps", "dumps_backup")).includes("Failed"),
  );
  await steps.deploy("dumps", { services: { backup, db }, volumes });
  await steps.nodesOf("dumps_db");
});

test("a new reader of two groups restarts no service that has files beside its empty volume", async () => {
  const create = (name: string, command: string, ...mounts: string[]) =>
    lab.ok(
      "manager",
      ...["service", "create", "--detach", "--init", "--no-resolve-image", "--name", name],
      ...mounts.flatMap((mount) => ["--mount", mount]),
      ...["alpine", "sh", "-c", `${command}; sleep 1d`],
    );
  const tasksOf = (name: string) => lab.ok("manager", "service", "ps", "--format", "{{.Node}} {{.CurrentState}}", name);
  const startOn = async (node: string, ...given: Parameters<typeof create>) => {
    for (const { name } of lab.lab.spec.hosts)
      await lab.ok("manager", "node", "update", "--availability", name === node ? "active" : "pause", name);
    await create(...given);
    await eventually(`${given[0]} runs`, async () => (await tasksOf(given[0])).startsWith(`${node} Running`));
  };
  const device = `volume-opt=type=none,volume-opt=o=bind,volume-opt=device=${lab.lab.spec.stateDir}`;
  await startOn("manager", "files", "echo hi >/media/a", "src=media,dst=/media");
  await startOn("worker-1", "store", "true", `src=rows,dst=/data,${device}`, "src=exports,dst=/exports");
  for (const { name } of lab.lab.spec.hosts) await lab.ok("manager", "node", "update", "--availability=active", name);
  await create("ship", "true", "src=media,dst=/media,ro", "src=exports,dst=/exports,ro");
  await consistently(
    "the store keeps its task",
    async () => /^worker-1 Running.*$/.test(await tasksOf("store")),
    8_000,
  );
  assert.match(await lab.ok("manager", "service", "ps", "--no-trunc", "ship"), /skein service move /);
});
