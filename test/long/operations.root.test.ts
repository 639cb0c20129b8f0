/**
 * A day of operating a stack on three managers, with the stock CLI and without a registry: from source code to a running
 * three-tier stack, then a changed config, a remote exec, a drain and a rebalance under load. The tests build on each other.
 */
import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { after, before, test } from "node:test";
import Docker from "dockerode";
import { docker, dockerCli } from "../../src/lab/docker.ts";
import { runCommand } from "../../src/lab/process.ts";
import { ensureDaemon, killDaemon } from "../support/faults.ts";
import { TestLab } from "../support/lab.ts";
import { eventually } from "../support/wait.ts";
import { Load } from "../support/load.ts";
import { ManagerLab, managerNames } from "../support/manager-lab.ts";
import { Terminal } from "../support/terminal.ts";

const dir = mkdtempSync(join(tmpdir(), "skein-operations-"));
const write = (name: string, content: string) => writeFileSync(join(dir, name), content, { mode: 0o755 });

const PAGE = `#!/bin/sh
hits=$(redis-cli -h db incr hits) || { printf 'Status: 500\\r\\n\\r\\n'; exit; }
printf 'Content-Length: 12\\r\\n\\r\\n%012d' "$hits"
`;

const proxyConf = (release: string) => `daemon off;
user root;
pid /run/nginx.pid;
error_log /dev/stderr;
events {}
http {
  access_log off;
  resolver 127.0.0.11;
  server {
    listen 80;
    location = /release { return 200 ${release}; }
    location / { set $api http://api:8888; proxy_pass $api; }
  }
}
`;

const STACK = `version: "3.9"
services:
  proxy:
    image: nvbeta/swarm_nginx
    ports: ["8080:80"]
    stop_signal: SIGQUIT
    # On a loaded machine nginx may take longer to start than the agent waits for a task's ports.
    healthcheck: { test: "netstat -ltn | grep -q :80", interval: 2s, retries: 10 }
    configs: [{ source: proxy, target: /etc/nginx/nginx.conf }]
    deploy:
      replicas: 2
      update_config: { order: start-first, monitor: 200ms }
      rollback_config: { order: start-first, monitor: 200ms }
      labels: { skein.drain.timeout: 3s }
  api:
    image: shop/api
    command: [sh, -c, "echo serving as slot $$SLOT; exec httpd -f -p 8888 -h /counter"]
    environment: { SLOT: "{{.Task.Slot}}" }
    healthcheck: { test: "netstat -ltn | grep -q 8888", interval: 2s, retries: 10 }
    deploy:
      replicas: 3
      update_config: { monitor: 200ms }
      labels: { skein.after: "db,migrate", skein.drain.timeout: 3s }
  migrate:
    image: redis
    command: [redis-cli, -h, db, setnx, hits, "1000000"]
    deploy:
      mode: replicated-job
      restart_policy: { condition: on-failure, delay: 1s }
      labels: { skein.after: db }
  db:
    image: redis
    volumes: [data:/data]
    deploy:
      placement: { constraints: [node.hostname == m1] }
volumes: { data: {} }
configs:
  proxy: { file: ./nginx.conf }
`;

let lab: ManagerLab;

before(async () => {
  lab = new ManagerLab((await TestLab.up("ldops", "10.152.0.0/24", { names: managerNames, images: ["large"] })).lab);
  await lab.initManagers();
});
after(async () => {
  await lab?.[Symbol.asyncDispose]();
  rmSync(dir, { recursive: true, force: true });
});

const hostArgs = (host: string) => ["-H", `unix://${lab.host(host).socket}`];
const skein = (host: string, ...args: string[]) =>
  runCommand(["bin/skein", ...args, ...hostArgs(host)], { timeoutMs: 180_000 });
const deploy = () => lab.ok("m2", "stack", "deploy", "--compose-file", join(dir, "stack.yml"), "shop");
const release = async () =>
  (await fetch(`http://${lab.host("m1").address}:8080/release`, { headers: { connection: "close" } })).text();

/** The running tasks of a service. */
async function tasksOf(service: string): Promise<{ name: string; id: string; node: string }[]> {
  const format = "{{.Name}} {{.ID}} {{.Node}} {{.CurrentState}}";
  const lines = await lab.ok(
    "m2",
    "service",
    "ps",
    "--no-trunc",
    "-f",
    "desired-state=running",
    "--format",
    format,
    service,
  );
  return lines.split("\n").flatMap((line) => {
    const [name = "", id = "", node = "", state] = line.split(" ");
    return state === "Running" ? { name, id, node } : [];
  });
}

async function apiTaskOn(node: string) {
  const task = (await tasksOf("shop_api")).find((one) => one.node === node);
  assert.ok(task, `no api task on ${node}`);
  return task;
}

const updated = (service: string, state: string) =>
  eventually(
    `${service} is ${state}`,
    async () => {
      return (
        (await lab.try("m2", "service", "inspect", "-f", "{{.UpdateStatus.State}}", service)).stdout.trim() === state
      );
    },
    90_000,
  );

test("from source code to a stack that is reconfigured, entered, drained and rebalanced without a failed request", async (t) => {
  write("index.cgi", PAGE);
  write("Dockerfile", "FROM nvbeta/node\nCOPY index.cgi /counter/cgi-bin/\n");
  write("nginx.conf", proxyConf("one"));
  write("stack.yml", STACK);
  await lab.ok("m2", "build", "--quiet", "--tag", "shop/api", dir);
  await deploy();
  await eventually("the api waits", async () =>
    /waiting for (shop_|the rest of stack)/.test(await lab.ok("m2", "service", "ps", "--no-trunc", "shop_api")),
  );
  await eventually(
    "the stack runs",
    async () => (await tasksOf("shop_api")).length === 3 && (await tasksOf("shop_proxy")).length === 2,
    120_000,
  );
  const api = await tasksOf("shop_api");
  assert.deepEqual(api.map(({ node }) => node).sort(), managerNames);

  const targets = lab.lab.spec.hosts.map(({ address }) => `${address}:8080`);
  await using load = new Load({ targets, keepAlive: 1, perConnection: 5, fresh: 2 });
  load.pace(100);

  write("nginx.conf", proxyConf("two"));
  await deploy();
  await updated("shop_proxy", "completed");
  await eventually("the new config serves", async () => (await release()) === "two");
  assert.deepEqual(await tasksOf("shop_api"), api, "the other services are left alone");
  assert.equal(await lab.ok("m3", "exec", "shop_db.1", "redis-cli", "ping"), "PONG");

  const drained = await skein("m2", "node", "drain", "m3");
  assert.equal(drained.code, 0, drained.stdout + drained.stderr);
  assert.match(drained.stdout, /shop_api\.\d: moved to m[12]\n(.*\n)*m3 is drained: .*moved/);
  assert.equal(await lab.ok("m3", "ps", "--quiet"), "");

  await lab.ok("m2", "node", "update", "--availability", "active", "m3");
  const before = await tasksOf("shop_api");
  const plan = await skein("m2", "rebalance", "--dry-run");
  assert.match(plan.stdout, /shop_api\.\d +m[12] +m3(.*\n)+ +shop_db +it uses volume shop_data/);
  assert.deepEqual(await tasksOf("shop_api"), before);
  const rebalanced = await skein("m2", "rebalance");
  assert.equal(rebalanced.code, 0, rebalanced.stdout + rebalanced.stderr);
  assert.deepEqual((await tasksOf("shop_api")).map(({ node }) => node).sort(), managerNames);
  assert.match((await skein("m2", "rebalance")).stdout, /^no move would improve/);

  const { requests, failures } = await load.stop();
  t.diagnostic(`${requests} requests`);
  assert.deepEqual(failures, [], [JSON.stringify(failures), ...lab.warnings()].join("\n"));
  assert.ok(requests > 50);
  const hits = await lab.ok("m3", "exec", "shop_db.any", "redis-cli", "get", "hits");
  assert.equal(Number(hits), 1_000_000 + requests, "the migration came first, and every request reached the database");
});

test("a config rolls back with its service, and deploying the old content again replaces nothing", async () => {
  await lab.ok("m2", "service", "rollback", "--detach", "shop_proxy");
  await updated("shop_proxy", "rollback_completed");
  await eventually("the old config serves", async () => (await release()) === "one");
  const [tasks, id] = [
    await tasksOf("shop_proxy"),
    await lab.ok("m2", "config", "inspect", "-f", "{{.ID}}", "shop_proxy.v1"),
  ];
  write("nginx.conf", proxyConf("one"));
  await deploy();
  assert.equal(await lab.ok("m3", "config", "inspect", "-f", "{{.ID}}", "shop_proxy"), id);
  assert.deepEqual(await tasksOf("shop_proxy"), tasks);
});

test("exec into a remote task has stdin, its end, both outputs, the exit code and a terminal", async () => {
  const { name } = await apiTaskOn("m3");
  const data = randomBytes(1_500_000).toString("hex");
  write("input", data);
  const args = ["exec", "-i", name, "sh", "-c", "cat; echo done >&2; exit 7"];
  const result = await docker(lab.host("m2"), args, { input: join(dir, "input") });
  assert.deepEqual([result.code, result.stderr, result.stdout === data], [7, "done\n", true]);
  assert.equal(await lab.ok("m2", "exec", "--detach", name, "true"), "");

  const command = `stty rows 31 cols 97; exec ${dockerCli()} ${hostArgs("m2").join(" ")} exec -it ${name} sh`;
  await using terminal = new Terminal(["sh", "-c", command]);
  await terminal.see(/# /);
  terminal.type('until [ "$(stty size)" = "31 97" ]; do sleep 0.1; done; echo sized$SLOT; exit 3\n');
  await terminal.see(new RegExp(`sized${name.at(-1)}`));
  assert.equal(await terminal.ended(), 3);
});

test("logs, top and stats reach a remote task, also through an SDK, and each use is an event", async () => {
  const since = String(Date.now() / 1000);
  const { name, id } = await apiTaskOn("m3");
  assert.equal(await lab.ok("m2", "logs", name), `serving as slot ${name.at(-1)}`);
  assert.match(await lab.ok("m2", "top", name), /httpd -f/);
  assert.match(await lab.ok("m2", "stats", "--no-stream", name), new RegExp(id));
  const client = new Docker({ socketPath: lab.host("m2").socket });
  const { Id } = await client.getContainer(name).inspect();
  const exec = await client.getContainer(Id).exec({ Cmd: ["echo", "hello"], AttachStdout: true });
  assert.match(await text(await exec.start({})), /hello/);
  const format = "{{.Action}} {{.Actor.Attributes.node}}";
  const until = String(Date.now() / 1000);
  const events = await lab.ok(
    "m2",
    "events",
    "--since",
    since,
    "--until",
    until,
    "-f",
    "type=service",
    "--format",
    format,
  );
  assert.deepEqual(
    events.split("\n").filter((line) => line.startsWith("task_")),
    ["task_logs m3", "task_top m3", "task_stats m3", "task_exec m3"],
  );
});

test("only those names and commands are forwarded, and a local container wins", async () => {
  const { name, id } = await apiTaskOn("m3");
  assert.equal(await lab.ok("m2", "inspect", "-f", "{{.Spec.Name}}", "shop_api"), "shop_api");
  assert.equal(await lab.ok("m2", "inspect", "-f", "{{.ID}}", `${name}.${id}`), id);
  const container = await lab.ok("m2", "inspect", "-f", "{{.Id}}", name);
  for (const args of [
    ["exec", "shop_api", "true"],
    ["exec", "shop_api.9", "true"],
    ["kill", name],
    ["stop", container],
    ["rm", container],
  ]) {
    assert.match((await lab.try("m2", ...args)).stderr, /No such container/, args.join(" "));
  }
  const own = await apiTaskOn("m2");
  assert.equal(await lab.ok("m2", "exec", own.name, "sh", "-c", "echo $SLOT"), own.name.at(-1));
  await lab.ok("m2", "run", "--detach", "--name", name, "--env", "SLOT=local", "--network", "none", "redis");
  assert.equal(await lab.ok("m2", "exec", name, "sh", "-c", "echo $SLOT"), "local");
  await lab.ok("m2", "rm", "--force", name);
  assert.equal((await apiTaskOn("m3")).id, id);
});

test("an exec that loses its leader fails instead of reporting success, and a drain outlasts the election", async () => {
  const { leader, followers } = await lab.healthy();
  // The database runs on m1, and is not moved.
  const client = followers.find((host) => host !== "m1") ?? "";
  const drained = client === "m2" ? "m3" : "m2";
  const command = ["exec", "shop_db.1", "sh", "-c", "echo started; sleep 300"];
  const session = spawn(dockerCli(), [...hostArgs(client), ...command]);
  const [closed, errors] = [once(session, "close"), session.stderr.toArray()];
  await once(session.stdout, "data");
  const drain = Promise.withResolvers<{ error: unknown; stdout: string }>();
  const child = execFile("bin/skein", ["node", "drain", drained, ...hostArgs(client)], (error, stdout) =>
    drain.resolve({ error, stdout }),
  );
  assert.ok(child.stdout);
  await Promise.race([once(child.stdout, "data"), drain.promise]);
  await killDaemon(lab, leader);
  await ensureDaemon(lab, leader);
  assert.notEqual((await closed)[0], 0);
  assert.match((await errors).join(""), /lost the connection to task shop_db/);
  const { error, stdout } = await drain.promise;
  assert.equal(error, null, stdout);
  assert.equal(await lab.ok(drained, "ps", "--quiet"), "");
  await eventually("exec works again", async () => (await lab.try(client, "exec", "shop_db.1", "true")).code === 0);
});

test("removing the stack removes every version of its config", async () => {
  write("nginx.conf", proxyConf("three"));
  await deploy();
  assert.match(await lab.ok("m2", "config", "ls"), /shop_proxy\.v\d/);
  await lab.ok("m2", "stack", "rm", "shop");
  assert.equal(await lab.ok("m2", "config", "ls", "--quiet"), "");
});
