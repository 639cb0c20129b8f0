/** The further cases of `skein compose`: terminals, signals, lost clients, and what may follow a stop. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import { LabProject } from "../support/compose-project.ts";
import { TestLab } from "../support/lab.ts";
import { powerOff, powerOn } from "../support/machines.ts";
import { Terminal } from "../support/terminal.ts";
import { eventually } from "../support/wait.ts";

const server = { image: "busybox", init: true, restart: "always", command: "httpd -f -h /data" };
const onWorker = { placement: { constraints: ["node.hostname==worker-1"] } };
const services = {
  db: {
    ...server,
    volumes: ["data:/data", "./settings:/settings:ro"],
    secrets: ["key"],
    deploy: { ...onWorker, labels: { "skein.policy.from": "web" } },
  },
  web: { ...server, command: "httpd -f -h /etc", depends_on: ["db"] },
  tool: { image: "busybox", command: "cat /data/row", volumes: ["data:/data"], scale: 0, profiles: ["tools"] },
  // It ignores SIGTERM.
  agent: {
    image: "busybox",
    restart: "always",
    command: "sleep 9999",
    stop_grace_period: "1h",
    deploy: { mode: "global" },
  },
};
const compose = { services, volumes: { data: {} }, secrets: { key: { file: "key" } } };

let lab: TestLab;
let project: LabProject;
const oneOffs = () => lab.ok("manager", "service", "ls", "--filter=label=skein.run.service", "--format={{.Name}}");
const replicas = () => lab.ok("manager", "stack", "services", "--format={{.Replicas}}", "shop");

/** Starts a command that prints "ready", and returns its client. */
async function startClient(line: string) {
  const [program = "", ...args] = project.shellCommand(`exec ${line}`);
  const client = spawn(program, args, { stdio: ["pipe", "pipe", "inherit"] });
  assert.equal(String(await once(client.stdout, "data")), "ready\n");
  return client;
}

before(async () => {
  lab = await TestLab.up("dailycmd", "10.46.4.0/24", { hosts: 2 });
  await lab.swarm();
  project = await LabProject.create(lab, "shop", { "compose.yaml": compose, settings: "first", key: "secret" });
  await project.deploy("--yes", "--profile=tools");
  await project.shell("skein compose run --rm db sh -c 'echo row >/data/row'");
});
after(async () => {
  await project?.[Symbol.asyncDispose]();
  await lab?.[Symbol.asyncDispose]();
});

describe("run", { concurrency: true }, () => {
  test("has a terminal of the client's size, in which Ctrl-C goes to the command", async () => {
    await using terminal = new Terminal(
      project.shellCommand("stty rows 33 cols 77; exec skein compose run --rm db sh"),
    );
    await terminal.see(/# /);
    terminal.type("stty size; cat /run/secrets/key; sleep 999\n");
    await terminal.see(/33 77\s+secret/);
    terminal.type("\x03");
    await terminal.see(/# /);
    terminal.type("exit 5\n");
    assert.equal(await terminal.ended(), 5);
  });

  test("passes binary input and output unchanged", async () => {
    await project.shell("head -c 5000000 /dev/urandom >blob; skein compose run --rm -T db cat <blob | cmp - blob");
  });

  test("has its service's network identity, and reaches a tool of another profile", async () => {
    assert.equal(await project.shell("skein compose run --rm web wget -qO- db/row"), "row\n");
    assert.equal(await project.shell("skein compose run --rm tool"), "row\n");
    const refused = "skein compose run --rm tool sh -c 'timeout 5 wget -qO- db/row || echo refused'";
    assert.equal(await project.shell(refused), "refused\n");
    assert.equal(await lab.ok("manager", "network", "inspect", "--format={{.Attachable}}", "shop_default"), "false");
  });

  test("reports a command that cannot start, and mounts a path only on the data's node", async () => {
    const missing = await project.tryShell("skein compose run --rm agent nosuch");
    assert.equal(missing.code, 127, missing.stderr);
    assert.match(missing.stderr, /nosuch/);
    assert.match(
      (await project.tryShell("skein compose run --rm -v ./out:/out db true")).stderr,
      /data of shop_db is on worker-1/,
    );
    assert.equal(
      await project.shell("skein compose run --rm --no-deps -v ./out:/out web touch /out/made; ls out"),
      "made\n",
    );
  });

  test("passes a signal on", async () => {
    const client = await startClient(
      `skein compose run --rm db sh -c 'trap "exit 9" TERM; echo ready; sleep 999 & wait'`,
    );
    client.kill("SIGTERM");
    assert.deepEqual(await once(client, "exit"), [9, null]);
  });

  test("outlasts its client, whose death ends its input, and is then removed", async () => {
    const client = await startClient(
      "skein compose run --rm --name lost db sh -c 'echo ready; cat; echo done >/data/lost'",
    );
    client.kill("SIGKILL");
    await eventually("the one-off is removed", async () => !(await oneOffs()).includes("lost"), 300_000);
    assert.equal(await lab.ok("manager", "exec", "shop_db.1", "cat", "/data/lost"), "done");
  });
});

test("restart names the edited files, and does not apply them", async () => {
  project.write({ settings: "second", key: "other" });
  const { code, stderr } = await project.tryShell("skein compose restart db");
  assert.equal(code, 0, stderr);
  assert.match(stderr, /settings differs from the copy that shop_db has.*\n.*key differs/);
  assert.equal(await lab.ok("manager", "exec", "shop_db.1", "cat", "/settings"), "first");
});

test("a stop outlasts a reboot of every node and a forced update, is no problem, and ends with a deploy", async () => {
  await project.shell("cd / && skein compose -p shop stop -t 1");
  assert.match((await project.tryShell("docker service update -d --force shop_web")).stderr, /is stopped/);
  for (const host of ["worker-1", "manager"]) {
    await powerOff(lab, host);
    await powerOn(lab, host);
  }
  await eventually("a one-off runs", () => project.shell("skein compose run --rm --no-deps db cat /data/row"));
  assert.doesNotMatch(await replicas(), /[1-9]\//);
  assert.doesNotMatch((await project.tryShell("skein doctor --json")).stdout, /shop_/);
  assert.match(await project.deploy("--yes"), /start +shop_db, which is stopped/);
  assert.equal(await lab.ok("manager", "exec", "shop_db.1", "cat", "/settings", "/data/row"), "secondrow");
});

test("Compose is warned on every node when it creates a container for a running service", async () => {
  project.write({ "plain.yaml": { services: { db: { image: "busybox", network_mode: "none" } } } });
  for (const host of ["manager", "worker-1"]) {
    const compose = `docker -H unix://${lab.host(host).socket} compose -f plain.yaml`;
    const said = await project.shell(`${compose} create 2>&1 && ${compose} rm -f`);
    assert.match(said, /already runs this service as shop_db/);
  }
});

test("down ends a one-off, and the guide's way back gives Compose the data", async () => {
  const guide = readFileSync(join(import.meta.dirname, "../../docs/deploy.md"), "utf8");
  project.write({
    "compose.yaml": { ...compose, services: { db: { ...services.db, deploy: {} }, web: services.web } },
  });
  await project.deploy("--yes");
  assert.match(await project.shell("skein compose run -d web sleep 9999"), /^shop_web-run-\w+\n$/);
  for (const line of ["skein service move shop_db manager-1", "skein compose down"]) {
    assert.ok(guide.includes(`\`${line}\``), line);
    await project.shell(line.replace("manager-1", "manager").replace("down", "-p shop down -t 1"));
  }
  assert.equal(await oneOffs(), "");
  assert.doesNotMatch(await project.shell("docker network ls"), /shop/);
  assert.equal(await project.shell("docker compose up -d >&2 && docker compose exec web wget -qO- db/row"), "row\n");
});
