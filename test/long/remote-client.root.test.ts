/** `skein` on a laptop: an unprivileged user runs the package's files, and reaches a swarm through OpenSSH's server. */
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { hash, randomBytes } from "node:crypto";
import { once } from "node:events";
import { globSync, mkdirSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { buffer } from "node:stream/consumers";
import { after, before, test } from "node:test";
import { runCommand } from "../../src/lab/process.ts";
import { writeProjectFiles } from "../support/compose-project.ts";
import { TestLab } from "../support/lab.ts";
import { type Laptop, startLaptop, UID } from "../support/laptop.ts";
import { eventually } from "../support/wait.ts";

let lab: TestLab;
let laptop: Laptop;
let home = "";
let address = "";
let logins = 0;

const asUser = (...command: string[]) => laptop.asUser(...command);
const skein = (...args: string[]) => runCommand(asUser("/mnt/skein/bin/skein", ...args), { timeoutMs: 300_000 });

async function ok(line: string): Promise<string> {
  const { code, stdout, stderr } = await skein("--context", "prod", ...line.split(" "));
  assert.equal(code, 0, stderr);
  return stdout;
}

const nothingIsLeft = () =>
  eventually("the user has no process", async () => (await runCommand(["pgrep", "-U", String(UID)])).stdout === "");

const json = async (line: string) => JSON.parse(await ok(`${line} --json`));
const docker = (line: string) => lab.ok("manager", ...line.split(" "));

before(async () => {
  lab = await TestLab.up("laptop", "10.236.0.0/24", { hosts: 2 });
  await lab.swarm();
  laptop = await startLaptop(lab, () => void logins++);
  ({ home, address } = laptop);
  const created = await runCommand(asUser("docker", "context", "create", "prod", "--docker", `host=${address}`));
  assert.equal(created.code, 0, created.stderr);
});

after(async () => {
  laptop?.[Symbol.dispose]();
  await lab?.[Symbol.asyncDispose]();
});

test("an address and a context both reach the swarm", async () => {
  const { stdout, stderr } = await skein("-H", address, "version");
  assert.match(stdout, /^client {2}Skein \d.*\nengine {2}Skein \d.* at ssh:/, stderr);
  assert.match(await ok("status"), /^host +manager,/);
  assert.match(await ok("show networks"), /ingress/);
});

test("a refused login and a missing engine are reported with their reasons", async () => {
  for (const [host, reason] of [
    [address.replace("user@", "other@"), /Permission denied \(publickey\)/],
    [`${address}.missing`, /docker\.sock\.missing.*docker\.sock\.missing/],
  ] as const) {
    const { code, stderr } = await skein("-H", host, "doctor");
    assert.equal(code, 1);
    assert.match(stderr, reason);
  }
});

test("a support bundle reaches the other nodes through the manager", async () => {
  await skein("-c", "prod", "doctor", "--bundle", "support.tar.gz");
  assert.match(String(execFileSync("tar", ["-tf", join(home, "support.tar.gz")])), /hosts\/worker-1-\w+\/status\.json/);
});

test("the console serves its page, queries and live data, and exits on a signal", async () => {
  const [program, ...args] = asUser("/mnt/skein/bin/skein", "-c", "prod", "console", "--port", "0");
  using child = spawn(program, args, { stdio: ["pipe", "pipe", "inherit"] });
  const { origin, hash } = new URL((await once(createInterface({ input: child.stdout }), "line"))[0]);
  assert.match(await (await fetch(origin)).text(), /page\.js/);
  const login = { method: "POST", headers: { origin, "content-type": "application/json" } };
  const response = await fetch(`${origin}/session`, { ...login, body: JSON.stringify({ key: hash.slice(1) }) });
  const { session } = (await response.json()) as { session: string };
  const query = async () =>
    (await fetch(`${origin}/api/nodes/worker-1/status`, { headers: { authorization: `Bearer ${session}` } })).text();
  for (const text of await Promise.all(Array.from({ length: 6 }, query))) assert.match(text, /"name":"worker-1"/);
  const live = new WebSocket(`${origin.replace("http", "ws")}/live`, { headers: { origin } });
  const received: string[] = [];
  live.addEventListener("message", ({ data }) => received.push(data));
  await once(live, "open");
  for (const message of [{ session }, { topics: ["nodes"] }]) live.send(JSON.stringify(message));
  await eventually("the nodes arrive", () => received.join().includes("worker-1"));
  child.kill();
  assert.deepEqual(await once(child, "exit"), [0, null]);
});

test("a worker's port is forwarded with half-closes, to more clients than one login has sessions", async () => {
  const onWorker = "--constraint node.hostname==worker-1 --stop-signal KILL --update-monitor 1s";
  await docker(`service create --quiet --no-resolve-image --name echo ${onWorker} busybox nc -ll -p 7 -e cat`);
  logins = 0;
  const [program, ...args] = asUser("TMPDIR=/mnt", "/mnt/skein/bin/skein", "-c", "prod", "forward", "echo", "0:7");
  using child = spawn(program, args, { stdio: ["ignore", "pipe", "inherit"] });
  const [line] = await once(createInterface({ input: child.stdout }), "line");
  const port = Number(/^Forwarding 127\.0\.0\.1:(\d+) to port 7 of echo\.1\./.exec(line)?.[1]);
  const clients = Array.from({ length: 12 }, () => connect({ port, host: "127.0.0.1", allowHalfOpen: true }));
  // All are open at the same time, as in a client's pool.
  for (const client of clients) client.write("x");
  await Promise.all(clients.map((client) => once(client, "readable")));
  assert.equal(logins, 2);
  // The data exceeds SSH's window of 2 MiB.
  const data = randomBytes(3 << 20);
  for (const echoed of await Promise.all(clients.map((client) => buffer(client.end(data)))))
    assert.equal(hash("sha256", echoed), hash("sha256", Buffer.concat([Buffer.from("x"), data])));

  const open = connect(port, "127.0.0.1").on("error", () => {});
  open.write("x");
  await once(open, "data");
  child.kill("SIGINT");
  await once(open, "close");
  await nothingIsLeft();
  assert.deepEqual(globSync("skein-forward-*", { cwd: home }), []);
  await docker("service rm echo");
});

test("a drain is previewed, and a drain, a rebalance and a move each print one JSON document", async () => {
  const create = "service create --detach --stop-signal KILL --update-monitor 1s";
  await docker("node update --availability pause manager");
  await docker(`${create} --name db --label skein.placement.stay=true --mount src=rows,dst=/data skein/box sleep 1d`);
  await docker(`${create} --name web --replicas 2 skein/box sleep 1d`);
  await eventually("they run", async () => /1\/1.*2\/2/s.test(await docker("service ls")));
  await docker("node update --availability active manager");

  const preview = await ok("node drain --dry-run worker-1");
  assert.match(preview, /^db\.1 +stops and stays down +- +.*rows/m);
  assert.match(preview, /^web\.2 +moves +manager/m);
  assert.deepEqual((await json("node drain --dry-run --move-volumes worker-1")).moves[0], {
    task: "db.1",
    from: "worker-1",
    to: "manager",
    effect: "moves",
    detail: "with its volumes",
  });
  assert.equal(await docker("node inspect --format {{.Spec.Availability}} worker-1"), "active");
  assert.equal((await json("service move --dry-run db")).from, "worker-1");

  logins = 0;
  const drain = await json("node drain --move-volumes worker-1");
  assert.deepEqual([drain.outcome, drain.moves.length, drain.volumeMoves[0].to], ["succeeded", 2, "manager"]);
  assert.equal(logins, 1);
  assert.deepEqual((await json("rebalance")).moves, []);
  await docker("node update --availability active worker-1");
  assert.equal((await json("rebalance --dry-run")).moves[0].to, "worker-1");
  assert.equal((await json("rebalance")).moves[0].state, "moved");
  const move = await json("service move db worker-1");
  assert.deepEqual([move.slot, move.to, move.finished], [1, "worker-1", true]);
});

test("a Compose project that no node can see is built and deployed", async () => {
  const write = (name: string, text: string) => writeFileSync(join(home, "shop", name), text);
  const deploy = (volume: string, ...args: string[]) => {
    const app = { build: ".", init: true, ports: ["8080:80"], volumes: [volume], deploy: { mode: "global" } };
    write("compose.yaml", JSON.stringify({ services: { app } }));
    const command = asUser("env", "-C", "shop", "SKEIN_PROGRAMS=/mnt/clients", "/mnt/skein/bin/skein", ...args);
    return runCommand(command, { timeoutMs: 300_000 });
  };
  mkdirSync(join(home, "shop"));
  write("Dockerfile", "FROM busybox\nCOPY built /www/\nCMD exec httpd -f -h /www");
  for (const name of ["built", "mounted"]) write(name, `${name}\n`);
  assert.match((await deploy(".:/www", "-H", address, "deploy", "--yes")).stderr, /has none; copy it with --copy/);

  const file = "./mounted:/www/mounted:ro";
  const unconfirmed = await deploy(file, "-H", address, "deploy");
  assert.match(unconfirmed.stderr, /--yes/);
  assert.doesNotMatch(`${await docker("images")}${await docker("service ls")}`, /shop|skein-deploy/);

  logins = 0;
  const first = await deploy(file, "-H", address, "deploy", "--yes");
  assert.equal(logins, 1, first.stderr);
  await nothingIsLeft();
  assert.match(first.stdout, /through manager \(ssh:.*shop_app is published at [\d.]+:8080/s, first.stderr);
  await lab.serves(8080);
  assert.equal((await lab.in("worker-1", "curl", "-s", "127.0.0.1:8080/{built,mounted}")).stdout, "built\nmounted\n");
  const second = await deploy(file, "--context", "prod", "deploy");
  assert.match(second.stdout, /Nothing needs to change/, second.stderr);
});

test("a directory is copied to the node in the deploy's one login, and replaced only on request", async () => {
  const app = { image: "busybox", init: true, restart: "always", command: "sleep 1d", volumes: ["./data:/data"] };
  // The file exceeds SSH's window of 2 MiB.
  const large = randomBytes(4 << 20).toString("hex");
  writeProjectFiles(join(home, "wiki"), {
    "compose.yaml": { services: { app } },
    "data/large": large,
    "data/page": "1",
  });
  const directory = join(lab.host("manager").stateDir, "wiki");
  const deploy = (...args: string[]) => {
    const command = ["/mnt/skein/bin/skein", "-c", "prod", "deploy", "--yes", "--node-directory", directory, ...args];
    const variables = ["SKEIN_PROGRAMS=/mnt/clients", "TMPDIR=/mnt"];
    return runCommand(asUser("env", "-C", "wiki", ...variables, ...command), { timeoutMs: 300_000 });
  };
  const pageAfter = async (...args: string[]) => {
    logins = 0;
    const { code, stderr } = await deploy(...args);
    assert.deepEqual({ code, logins }, { code: 0, logins: 1 }, stderr);
    return await docker("exec wiki_app.1 cat /data/page");
  };
  assert.match((await deploy()).stderr, /--copy/);
  assert.equal(await pageAfter("--copy", "./data"), "1");
  assert.equal(await docker("exec wiki_app.1 sha256sum /data/large"), `${hash("sha256", large)}  /data/large`);
  writeProjectFiles(join(home, "wiki"), { "data/page": "2" });
  assert.equal(await pageAfter("--copy", "./data"), "1");
  assert.equal(await pageAfter("--overwrite", "./data/page"), "2");
  await nothingIsLeft();
  assert.deepEqual(globSync("skein-deploy-*", { cwd: home }), []);
});

test("a deploy with many builds works with ControlMaster, and uses a master that is running", async () => {
  const build = (n: number) => ({ build: { dockerfile_inline: `FROM busybox\nENV N=${n}` }, scale: 0 });
  const services = Object.fromEntries(Array.from({ length: 10 }, (_, n) => [`s${n}`, build(n)]));
  mkdirSync(join(home, "many"));
  writeFileSync(join(home, "many/compose.yaml"), JSON.stringify({ services }));
  writeFileSync(join(home, ".ssh/config"), "ControlMaster auto\nControlPath /mnt/.ssh/master\nControlPersist 5m\n");
  const run = async (...command: string[]) => {
    logins = 0;
    const { code, stderr } = await runCommand(asUser(...command), { timeoutMs: 300_000 });
    assert.equal(code, 0, stderr);
    return logins;
  };
  const skeinIn = (directory: string) => [
    "env",
    "-C",
    directory,
    "SKEIN_PROGRAMS=/mnt/clients",
    "/mnt/skein/bin/skein",
  ];
  // Each build needs a session, and sshd allows ten in one login.
  assert.ok((await run(...skeinIn("many"), "-c", "prod", "deploy", "--dry-run")) <= 2, `${logins} logins`);
  await nothingIsLeft();

  const ssh = `ssh -p ${new URL(address).port} 127.0.0.1`;
  assert.equal(await run("sh", "-c", `${ssh} true >/dev/null 2>&1`), 1);
  try {
    assert.equal(await run(...skeinIn("shop"), "-c", "prod", "deploy"), 0);
  } finally {
    await run("sh", "-c", `${ssh} -O exit`);
  }
  await nothingIsLeft();
});
