/** `skein hosts remove` without logins; test/host has the steps over SSH. The tests build on each other. */
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { mkdtempSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { removeTree } from "../../src/base/storage/remove-tree.ts";
import { cable } from "../support/faults.ts";
import { TestLab } from "../support/lab.ts";
import { runLines, tryLine } from "../support/printed-commands.ts";
import { despiteErrors, eventually, hold } from "../support/wait.ts";

const scratch = mkdtempSync(join(tmpdir(), "skein-remove-"));
const REMOVE = `XDG_CONFIG_HOME=${scratch} skein hosts remove --yes`;
const CREATE = "docker service create --detach --quiet --init --no-resolve-image";
let lab: TestLab;

const shell = (...lines: string[]) => runLines(lab, lines, scratch);
const nodes = () =>
  shell("docker node ls --format '{{.Hostname}} {{.Availability}} {{.ManagerStatus}}' | sed s/Leader/Reachable/");
const root = () => shell("docker swarm ca");
const tokens = async () =>
  (await shell("docker swarm join-token -q worker; docker swarm join-token -q manager")).split("\n");
const rows = () =>
  eventually(
    "the rows",
    despiteErrors(() => shell("docker exec db.1 cat /data/rows")),
  );

async function refused(line: string, ...patterns: RegExp[]): Promise<void> {
  const before = await nodes();
  const { code, output } = await tryLine(lab, line);
  for (const pattern of patterns) assert.match(output, pattern);
  assert.deepEqual([code, await nodes()], [1, before]);
}

/** Runs the line while an operator makes changes, of which none may fail. */
async function withoutRefusedChanges(line: string): Promise<string> {
  const failures: string[] = [];
  let isOver = false;
  const writer = (async () => {
    while (!isOver) {
      const { code, output } = await tryLine(lab, `echo x | docker config create ${randomUUID()} -`);
      if (code !== 0) failures.push(output);
      await hold("the pace of an operator", 300);
    }
  })();
  const output = await shell(line).finally(() => (isOver = true));
  await writer;
  assert.deepEqual(failures, []);
  return output;
}

async function rejoinAsManager(host: string): Promise<void> {
  await lab.try(host, "swarm", "leave", "--force");
  const [, token = ""] = await tokens();
  await lab.ok(host, "swarm", "join", "--token", token, `${lab.host("manager").address}:2377`);
  await eventually(`${host} votes`, async () => (await nodes()).includes(`${host} Active Reachable`));
}

before(async () => {
  lab = await TestLab.up("remove", "10.49.4.0/24", { names: ["manager", "second", "third", "worker"] });
  await lab.swarm();
  await lab.promote("manager", "second", "third", "worker");
  await shell(
    "docker run --name build -v stray:/stray alpine touch /built /stray/file && docker commit build tool # on third",
    `${CREATE} --name job --mode replicated-job --replicas 0 -l skein.schedule=manual tool ls /built # on third`,
    `${CREATE} --name db --mount src=data,dst=/data --constraint node.hostname==third alpine sleep 9999`,
    "skein wait db && docker exec db.1 sh -c 'echo orders >/data/rows'",
  );
});

after(async () => {
  await lab?.[Symbol.asyncDispose]();
  removeTree(scratch);
});

test("it refuses to lose data or a service, and changes nothing", async () => {
  await refused(`${REMOVE} fourth`, /the swarm has no node fourth/);
  await refused(`${REMOVE} manager`, /manager cannot remove itself/);
  await refused(`${REMOVE} third --ignore data --ignore placement`, /db\.1 cannot be moved/);
  await shell("docker service update --detach --constraint-rm node.hostname==third db && skein wait db");
  await shell("docker service update --detach --constraint-add node.hostname==third job");
  await refused(
    `${REMOVE} third`,
    /the volume stray would stay behind.*--ignore data/,
    /a constraint ties job to third/,
  );
  await shell("docker service update --detach --constraint-rm node.hostname==third job");
  const before = await nodes();
  assert.match(await shell(`${REMOVE} third --ignore data --dry-run`), /db\.1 +moves .*with its volumes/);
  assert.equal(await nodes(), before);
});

test("a manager's volumes and images move, its keys become useless, and no change is refused meanwhile", async () => {
  const [oldRoot, [oldToken = ""]] = [await root(), await tokens()];
  const output = await withoutRefusedChanges(`${REMOVE} third --ignore data`);
  assert.match(output, /docker swarm leave --force.*skein swarm backup --online/s);
  assert.doesNotMatch(await nodes(), /third/);
  assert.equal(await rows(), "orders");
  assert.match(await shell("skein job run job"), /\/built/);
  assert.notEqual(await root(), oldRoot);
  await lab.ok("third", "swarm", "leave", "--force");
  assert.notEqual((await lab.try("third", "swarm", "join", "--token", oldToken, lab.host("manager").address)).code, 0);
});

test("a run that is interrupted before the rotation is finished by the next, and two managers refuse no change", async () => {
  await rejoinAsManager("third");
  await shell("docker node demote worker");
  await eventually("it is a worker", async () => /^worker Active ?$/m.test(await nodes()));
  const oldRoot = await root();
  await shell(
    `${REMOVE} third --ignore data >log 2>&1 & until grep -q demoting log; do kill -0 $! && sleep 0.05 || exit; done; kill $!`,
    "docker node demote third",
  );
  await eventually("third is a worker", async () => /^third Drain ?$/m.test(await nodes()));
  await shell("docker node rm --force third");
  assert.equal(await root(), oldRoot);
  assert.match(await withoutRefusedChanges(`${REMOVE} third`), /The removal of third is unfinished.*With 2 managers/s);
  assert.notEqual(await root(), oldRoot);
  await refused(`${REMOVE} third`, /has no node third/);
});

test("while a node is down, the CA is left to the user; that node goes once its pin is released", async () => {
  await rejoinAsManager("third");
  await shell("skein service ls db | grep -q 'data  *worker' || skein service move db worker");
  cable(lab, "worker", false);
  await eventually("the worker is down", async () => /Down/.test(await shell("docker node ls")));
  const [oldRoot, oldTokens] = [await root(), await tokens()];
  assert.match(
    await shell(`${REMOVE} third --ignore data`),
    /bring back or remove worker, and run: docker swarm ca --rotate/,
  );
  assert.deepEqual([await root(), (await tokens()).filter((token) => oldTokens.includes(token))], [oldRoot, []]);

  await refused(
    `${REMOVE} worker --ignore data`,
    /worker is down, and has the data of db\.1.*hosts remove worker --lost/,
  );
  await shell("skein service release --hold db.1", `${REMOVE} worker`);
  assert.doesNotMatch(await nodes(), /worker/);
  assert.match(await shell("skein service ls db"), /db\.1 +pending .*held/);
});

test("the user's own root is kept, and so is the last manager", async () => {
  const request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj /CN=swarm-ca";
  await shell(`${request} -keyout key -out cert`, "docker swarm ca --rotate -q --ca-cert cert --ca-key key");
  const own = await root();
  assert.match(await shell(`${REMOVE} second --ignore data`), /the root is your own.*--ca-cert/);
  assert.equal(await root(), own);
  await refused(`${REMOVE} manager`, /manager is the last manager/);
});
