/** Debian's RabbitMQ, PostgreSQL and Redis go through the daily steps from a laptop over SSH. `--with case=NAME` selects. */
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { dockerOk } from "../../src/lab/docker.ts";
import { hostOf } from "../../src/lab/lab.ts";
import { type ProjectFiles, writeProjectFiles } from "../support/compose-project.ts";
import {
  DailyProject,
  dailySteps,
  formDailySwarm,
  type Product,
  portCheck,
  takeDailyStep,
} from "../support/daily-steps.ts";
import { flags } from "../support/flags.ts";
import { TestLab } from "../support/lab.ts";
import { startLaptop, UID } from "../support/laptop.ts";
import { POSTGRES_IMAGE, postgresArchive } from "../support/postgres.ts";
import { RABBITMQ_IMAGE, rabbitmqArchive } from "../support/rabbitmq.ts";
import { startRegistry } from "../support/registry.ts";
import { HANG_TIMEOUT_MS } from "../support/wait.ts";

const AMQP = "--url amqp://db";
const SQL = "psql -qAt -U postgres -h db";

const products: Record<string, Product> = {
  // Its database is in a directory that is named after the host.
  rabbitmq: {
    image: RABBITMQ_IMAGE,
    db: {
      volumes: ["data:/var/lib/rabbitmq", "./rabbitmq.conf:/etc/rabbitmq/rabbitmq.conf:ro"],
      healthcheck: portCheck(5672),
      stop_grace_period: "2m",
    },
    files: { "rabbitmq.conf": "loopback_users = none\nhandshake_timeout = 60000\n" },
    write: `amqp-declare-queue ${AMQP} --durable -q "$1" && amqp-publish ${AMQP} --persistent -r "$1" -b "$1"`,
    // A message stays in its queue if the consumer fails.
    read: `for row in one two; do amqp-consume ${AMQP} -q $row -c 1 -- sh -c 'cat; echo; exit 1'; done`,
  },
  postgres: {
    image: POSTGRES_IMAGE,
    db: { user: "nobody", volumes: ["data:/data"], stop_signal: "SIGINT", healthcheck: portCheck(5432) },
    write: `${SQL} -c 'create table if not exists notes (note text)' -c "insert into notes values ('$1')"`,
    read: `${SQL} -c 'select note from notes order by 1'`,
  },
  redis: {
    image: "redis",
    db: {
      command: "redis-server /etc/redis.conf",
      volumes: ["data:/data", "./redis.conf:/etc/redis.conf:ro"],
      healthcheck: portCheck(6379),
    },
    files: { "redis.conf": "protected-mode no\ndir /data\nappendonly yes\nappendfsync always\n" },
    write: 'redis-cli -h db rpush notes "$1"',
    read: "redis-cli -h db lrange notes 0 -1",
  },
};

const archives = [await rabbitmqArchive(), await postgresArchive()];
const cleanup = new AsyncDisposableStack();
const projects: DailyProject[] = [];
let lab: TestLab;

before(async () => {
  const names = ["manager", "worker-1", "builder"];
  lab = cleanup.use(await TestLab.up("products", "10.46.3.0/24", { names, images: ["basic", "large"] }));
  await formDailySwarm(lab);
  for (const name of ["manager", "builder"]) {
    for (const archive of archives)
      await dockerOk(lab.host(name), ["load", "--input", archive], { timeoutMs: 5 * HANG_TIMEOUT_MS });
  }
  const { host, state } = hostOf(lab.lab, "builder");
  const registry = cleanup.use(await startRegistry({ scratch: host.stateDir, state }, 5000, { address: host.address }));
  const { home, address, asUser } = cleanup.use(await startLaptop(lab));
  const variables = [
    `DOCKER_HOST=${address}`,
    "SKEIN_PROGRAMS=/mnt/clients",
    "PATH=/mnt/bin:/mnt/skein/bin:/mnt/clients:/usr/bin:/bin",
  ];
  for (const [name, product] of Object.entries(products)) {
    if (!name.includes(flags.with.case ?? "")) continue;
    const client = {
      write(files: ProjectFiles) {
        writeProjectFiles(join(home, name), files);
        execFileSync("chown", ["-R", String(UID), join(home, name)]);
      },
      command: (line: string) => asUser("env", "-C", name, ...variables, "sh", "-c", line),
    };
    const port = 8200 + projects.length;
    projects.push(new DailyProject({ lab, registry: registry.address, tool: "skein", name, port, product, client }));
  }
  await Promise.all(projects.map((project) => project.prepare()));
});
after(() => cleanup.disposeAsync());

for (const step of dailySteps) test(step.name, () => takeDailyStep(lab, projects, step));
