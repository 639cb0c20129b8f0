/**
 * PostgreSQL, MariaDB and Redis, each in a named volume, in a bind mount, in a volume with `o=bind` and in its image's
 * VOLUME, with no label. They are scaled, crashed, renamed, drained and pruned, and lose no acknowledged row. Their images have
 * names that say nothing.
 */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { LabProject } from "../support/compose-project.ts";
import { databaseArchive } from "../support/database-images.ts";
import { TestLab } from "../support/lab.ts";
import { ownDirectories, StackSteps } from "../support/stack-steps.ts";
import { standInArchive } from "../support/stand-ins.ts";
import { Terminal } from "../support/terminal.ts";
import { consistently, despiteErrors, eventually } from "../support/wait.ts";

const HOME = "worker-1";
const psql = (sql: string) => ["psql", "-h", "127.0.0.1", "-U", "postgres", "-qAtc", sql];
const mariadb = (sql: string) => ["mariadb", "-Ne", `create database if not exists shop; use shop; ${sql}`];
const insert = (row: string) => `create table if not exists acks (id text); insert into acks values ('${row}')`;
const servers = {
  pg: {
    title: "PostgreSQL",
    image: "postgres:17",
    path: "/var/lib/postgresql/data",
    options: [["postgres"], ["-c", "shared_buffers=8MB"]],
    write: (row: string) => psql(insert(row)),
    read: psql("select id from acks"),
  },
  maria: {
    title: "MariaDB",
    image: "mariadb",
    path: "/var/lib/mysql",
    options: [["mariadbd"], ["--max-connections=20"]],
    write: (row: string) => mariadb(insert(row)),
    read: mariadb("select id from acks"),
  },
  redis: {
    title: "Redis",
    image: "redis:7",
    path: "/data",
    options: [
      ["--appendonly", "yes", "--appendfsync", "always"],
      ["--appendonly", "yes", "--appendfsync", "always", "--maxclients", "50"],
    ],
    write: (row: string) => ["redis-cli", "-e", "rpush", "acks", row],
    read: ["redis-cli", "-e", "lrange", "acks", "0", "-1"],
  },
};
type Key = keyof typeof servers;
const keys = Object.keys(servers) as Key[];

const archives = [await standInArchive("postgres"), await databaseArchive()];
const cleanup = new AsyncDisposableStack();
let lab: TestLab;
let project: LabProject;
let steps: StackSteps;
let srv: string;

const manager = (...args: string[]) => lab.ok("manager", ...args);
const availability = (node: string, value: string) => manager("node", "update", "--availability", value, node);
const containerOf = (service: string) => lab.ok(HOME, "ps", "-q", "-f", `name=^${service}\\.1\\.`);

before(async () => {
  const disks = cleanup.use(new DisposableStack());
  lab = cleanup.use(await TestLab.up("dbs", "10.46.141.0/24", { hosts: 2, images: [] }));
  srv = disks.use(await ownDirectories(lab, [...keys, ...keys.map((key) => `${key}-device`)])).path;
  for (const host of ["manager", HOME]) {
    for (const archive of archives) await lab.ok(host, "load", "-q", "-i", archive);
    for (const [index, key] of keys.entries()) {
      for (const name of ["store", "other"]) await lab.ok(host, "tag", servers[key].image, `acme/${name}${index}`);
    }
  }
  await lab.swarm();
  project = cleanup.use(await LabProject.create(lab, "shop", { "compose.yaml": {} }));
  steps = new StackSteps(lab, project);
});
after(() => cleanup.disposeAsync());

for (const [stack, reason] of [
  ["named", "named volume"],
  ["bind", "local directory"],
  ["device", "named volume"],
  ["image", "database's VOLUME"],
] as const) {
  describe(stack === "device" ? "in a volume with o=bind" : `in a ${reason}`, () => {
    /** Without a mount, Redis is a cache. */
    const kept = keys.filter((key) => stack !== "image" || key !== "redis");
    const each = (work: (key: Key) => Promise<unknown>) => Promise.all(kept.map(work));
    const rows = new Map<Key, string[]>();
    let suffix = "";
    const nameOf = (key: Key) => `${stack}_${key}${suffix}`;

    function file(isRenamed: boolean) {
      const services = keys.map((key, index) => {
        const { path, options } = servers[key];
        const service = {
          image: `acme/${isRenamed ? "other" : "store"}${index}`,
          command: options[Number(isRenamed)],
          environment: { POSTGRES_PASSWORD: "secret" },
          volumes: stack === "image" ? [] : [stack === "bind" ? `${srv}/${key}:${path}` : `${key}:${path}`],
          deploy: { restart_policy: { delay: "1s" } },
        };
        return [`${key}${isRenamed ? "2" : ""}`, service];
      });
      const volumes = keys.map((key) => {
        const options = { type: "none", o: "bind", device: `${srv}/${key}-device` };
        return [key, stack === "device" ? { driver_opts: options } : {}];
      });
      return { services: Object.fromEntries(services), volumes: Object.fromEntries(volumes) };
    }

    /** Writes one more row, and finds all earlier ones. */
    async function hasAllRows(key: Key, replacing = ""): Promise<void> {
      const exec = (command: string[]) =>
        eventually(
          `${nameOf(key)} serves on ${HOME}`,
          despiteErrors(async () => {
            const id = await containerOf(nameOf(key));
            return id !== replacing && (await lab.ok(HOME, "exec", id, ...command)).split("\n");
          }),
        );
      const known = rows.get(key) ?? [];
      const row = `row${known.length}`;
      await exec(servers[key].write(row));
      rows.set(key, [...known, row]);
      assert.deepEqual([...new Set(await exec(servers[key].read))], rows.get(key), nameOf(key));
    }

    test("they are recognized, and skein service ls says why they are pinned", async () => {
      await availability("manager", "pause");
      await steps.deploy(stack, file(false));
      await each(hasAllRows);
      await availability("manager", "active");
      for (const key of kept) {
        const row = new RegExp(
          `^${nameOf(key)}\\.1 +running .* ${HOME} +by default \\(${reason}\\) +${servers[key].title} `,
          "m",
        );
        await eventually(`the list has ${row}`, async () => row.test(await project.shell("skein service ls")));
      }
      if (stack === "image") assert.doesNotMatch(await project.shell("skein service ls"), /image_redis/);
    });

    test("a crash and an update keep the rows", async () => {
      await each(async (key) => {
        const first = await containerOf(nameOf(key));
        await lab.ok(HOME, "kill", first);
        await hasAllRows(key, first);
        const second = await containerOf(nameOf(key));
        await manager("service", "update", "-d", "--force", "--update-order", "start-first", nameOf(key));
        await hasAllRows(key, second);
      });
    });

    test("a further replica does not start on the files, or without them", async () => {
      await manager("service", "scale", "-d", ...keys.map((key) => `${nameOf(key)}=2`));
      if (stack === "image") await steps.nodesOf(nameOf("redis"), 2);
      await each((key) => steps.shows(nameOf(key), /only one replica on the database/));
      await each(hasAllRows);
      await manager("service", "scale", "-d", ...keys.map((key) => `${nameOf(key)}=1`));
      await each(hasAllRows);
    });

    if (stack !== "image") {
      test("a rename with another image and other options waits for the old service, and gets its rows", async () => {
        await steps.deploy(stack, file(true));
        await each((key) => steps.shows(`${nameOf(key)}2`, new RegExp(`waiting for (service )?${nameOf(key)}\\b`)));
        await each(hasAllRows);
        await steps.deploy(stack, file(true), "--prune");
        suffix = "2";
        await each(hasAllRows);
      });
    }

    test("they wait for a drained node, on which a prune deletes nothing of theirs", async () => {
      await availability(HOME, "drain");
      await each((key) => steps.shows(nameOf(key), new RegExp(`waiting for node ${HOME}`)));
      await eventually("the servers have stopped", async () => (await lab.ok(HOME, "ps", "-q")) === "");
      await lab.ok(HOME, "system", "prune", "-f", "--volumes");
      await lab.ok(HOME, "volume", "prune", "-af");
      if (stack === "image") assert.deepEqual(await steps.nodesOf(nameOf("redis")), ["manager"]);
      await availability(HOME, "active");
      await each(hasAllRows);
    });

    if (stack === "named") {
      test("docker compose up starts no second server", async () => {
        const volumes = { pg: { external: true, name: "named_pg" } };
        project.write({ "compose.yaml": { services: { db: file(false).services.pg }, volumes } });
        const { code, stderr } = await project.tryShell(`docker -H unix://${lab.host(HOME).socket} compose up -d`);
        assert.equal(code, 1);
        assert.match(stderr, /named_pg2 runs PostgreSQL on volume named_pg/);
        await project.shell(`docker -H unix://${lab.host(HOME).socket} compose down`);
      });

      test("a server that an exec starts makes no database", async () => {
        const shell = { image: "acme/store2", command: "sleep 1d", init: true, volumes: ["files:/data"] };
        await steps.deploy("exec", { services: { shell }, volumes: { files: {} } });
        await steps.nodesOf("exec_shell");
        await project.shell("docker exec -d exec_shell.1 redis-server");
        await consistently(
          "it is none",
          async () => !/Redis/.test(await project.shell("skein service ls exec_shell")),
          8_000,
        );
        assert.match(await project.shell("docker exec exec_shell.1 redis-cli ping"), /PONG/);
        await steps.remove("exec");
      });
    }

    if (stack === "named") {
      test("skein service release names the slots that share a volume, and asks on a terminal", async () => {
        const box = (...volumes: string[]) => ({ image: "acme/store2", command: "sleep 1d", init: true, volumes });
        const services = { app: box("own:/data", "logs:/logs"), shipper: box("logs:/data") };
        await availability("manager", "pause");
        await steps.deploy("pair", { services, volumes: { own: {}, logs: {} } });
        await Promise.all([steps.nodesOf("pair_app"), steps.nodesOf("pair_shipper")]);
        await project.shell("docker exec pair_app.1 touch /data/rows /logs/log");
        await availability("manager", "active");
        await availability(HOME, "drain");
        await Promise.all([steps.nodesOf("pair_app", 0), steps.nodesOf("pair_shipper", 0)]);
        await eventually(
          "they have stopped",
          async () => !/^Running/m.test(await manager("stack", "ps", "--format", "{{.CurrentState}}", "pair")),
        );
        assert.match((await project.tryShell("skein service release pair_shipper")).stderr, /pair_own.*pair_app\.1/);
        for (const answer of ["n", "y"]) {
          await using terminal = new Terminal(project.shellCommand("skein service release pair_shipper pair_app.1"));
          assert.match(await terminal.see(/\[y\/N\]/), /pair_app\.1 gives up volume pair_own on worker-1/);
          terminal.type(`${answer}\n`);
          assert.equal(await terminal.ended(), answer === "y" ? 0 : 1);
        }
        assert.deepEqual(await steps.nodesOf("pair_app"), ["manager"]);
        await availability(HOME, "active");
        await steps.remove("pair");
      });
    }

    if (stack === "image") {
      test("a move takes the volume along", async () => {
        await project.shell(`skein service move ${nameOf("pg")} manager && skein service move ${nameOf("pg")} ${HOME}`);
        await hasAllRows("pg");
      });
    }

    test(
      stack === "image" ? "removing the stack resets them" : "the old file finds the rows after stack rm",
      async () => {
        await steps.remove(stack);
        if (stack === "image") {
          rows.clear();
          await availability("manager", "pause");
        }
        suffix = "";
        await steps.deploy(stack, file(false));
        await each(hasAllRows);
        await steps.remove(stack);
      },
    );
  });
}
