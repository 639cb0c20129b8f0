/** Runs the commands and files of docs/install.md from a laptop against blank servers. The tests build on each other. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { parse } from "yaml";
import { singleQuoted } from "../../src/base/quoting.ts";
import { packageOf, repacked, root, version } from "../support/package.ts";
import { blockUnder, commandsIn, DOMAIN, openShop, secondRelease, until } from "../support/rented/shop.ts";

const NEXT_VERSION = `${version}.1`;
const held = new AsyncDisposableStack();
after(() => held.disposeAsync());
const shop = await openShop(held, "10.63.41.0/24");
const { laptop, rent, chat, servers, rentServers, withStandIns, typed, type, follow } = shop;
const { visitor, visit, addNote, assertRows, seenDuring, alerts } = shop;

const firstServer = () => servers[0] ?? assert.fail("no server is left");
const hostOf = (service: string) =>
  firstServer().run(`docker service ps -f desired-state=running --format '{{.Node}}' shop_${service} | sort -u`);
const swarmKeys = () => firstServer().run("docker swarm ca | sha256sum && docker swarm join-token -q manager");

test("the README's eight commands give a site with HTTPS, a backup in an HTTPS bucket, and alerts", async () => {
  await rentServers("one", "two", "three");
  await follow("1.");
  await follow("2.");
  assert.match(await follow("3."), /https:\/\/shop\.example\.com/);
  await assertRows();
  await visitor.serial(["one", "two", "three"], DOMAIN);
  assert.match(await follow("4."), /snapshot \w+ saved/);
  assert.match(await laptop.run("skein --context prod job run shop_repository"), /\/all\.sql.*\/uploads.*2 snapshots/s);
  const mounts = "docker service inspect -f '{{json .Spec.TaskTemplate.ContainerSpec.Mounts}}' shop_repository";
  assert.doesNotMatch(await firstServer().run(mounts), /"volume"/, "a volume would tie this job to one host");
  const inReadme = blockUnder("Run it on your servers", "sh", readFileSync(join(root, "README.md"), "utf8"));
  assert.deepEqual([typed, typed.length], [commandsIn(inReadme), 8]);
});

test("the CI workflow migrates and releases without a failed request or an alert", async () => {
  const workflow = blockUnder("Release from CI", "yaml");
  const secrets: Record<string, string> = {
    SSH_KEY: ".ssh/id_ed25519",
    KNOWN_HOSTS: ".ssh/known_hosts",
    DOTENV: "shop/.env",
  };
  const [, install, deploy] = parse(workflow).jobs.deploy.steps;
  const variables = Object.entries(deploy.env).map(([name, value]) => {
    const path = secrets[/secrets\.(\w+)/.exec(String(value))?.[1] ?? ""];
    return `export ${name}=${singleQuoted(laptop.machine.read(`home/anna/${path}`).trimEnd())}\n`;
  });
  shop.write(secondRelease);
  await laptop.machine.run("cp -r ~anna/shop ~runner/checkout && rm ~runner/checkout/.env && chown -R runner: ~runner");
  await laptop.run(withStandIns(install.run), "runner");
  const database = () => firstServer().run("docker service ps -q shop_db");
  const before = await database();
  const seen = await seenDuring(() => laptop.run(`set -e; cd checkout\n${variables.join("")}${deploy.run}`, "runner"));
  assert.deepEqual([seen, await database(), alerts("problems")], [["first", "second"], before, []]);
  await assertRows();
});

test("while a host has no power, the site waits only for its data, and an alert is sent; nothing is lost", async () => {
  for (const [service, host] of Object.entries({ db: "two", app: "three" }))
    if ((await hostOf(service)) !== host) await type(`skein service move shop_${service}.1 ${host}`);
  for (const lost of servers) {
    const earlier = alerts("problems").length;
    await lost.cut();
    const others = servers.filter((server) => server !== lost);
    await until(`an alert names ${lost.name}`, async () => alerts("problems").includes(`node ${lost.name}`));
    for (const server of others) {
      assert.equal((await visit(server)) === "second", lost.name !== "three");
      if (lost.name === "one") await addNote(server);
    }
    const named = (service: string) => alerts("problems").slice(earlier).includes(`service shop_${service}`);
    assert.deepEqual([named("db"), named("app")], [lost.name === "two", lost.name === "three"]);
    await lost.boot();
    await assertRows();
    await until(
      "all managers are back",
      async () => (await lost.run("docker node ls")).match(/Ready .*(Leader|Reachable)/g)?.length === 3,
    );
  }
  await until("the nodes' problems have ended", async () =>
    servers.every(({ name }) => alerts("ended").includes(`node ${name}`)),
  );
  assert.doesNotMatch(chat.bodies("/topic").join(), /VXLAN/);
});

test("an upgrade restarts no container, fails no request and sends no alert", async () => {
  repacked(NEXT_VERSION);
  laptop.machine.copy(packageOf(NEXT_VERSION), `srv/packages/skein_${NEXT_VERSION}_amd64.deb`);
  const state = async () => [
    alerts("problems"),
    await Promise.all(servers.map((server) => server.run("docker ps -q"))),
  ];
  const before = await state();
  assert.deepEqual(await seenDuring(() => follow("Upgrade Skein")), ["second"]);
  assert.deepEqual(await state(), before);
  for (const server of servers)
    assert.equal(JSON.parse(await server.run("skein version --json")).engine.version, NEXT_VERSION);
  await assertRows();
});

test("one command reboots all hosts, loses nothing and sends no alert", async () => {
  const bootIds = () => Promise.all(servers.map((server) => server.run("cat /proc/sys/kernel/random/boot_id")));
  const [before, earlierAlerts] = [await bootIds(), alerts("problems")];
  assert.match(await follow("Reboot the hosts"), /admin@two +manager +shop_db.*Rebooted 3 hosts/s);
  for (const id of await bootIds()) assert.ok(!before.includes(id));
  await assertRows();
  assert.deepEqual(alerts("problems"), earlierAlerts);
});

test("after the host of the database and the uploads is permanently lost, others restore them, and a new host replaces it", async () => {
  await type("skein job run shop_backup");
  for (const service of ["db", "app"]) await type(`skein service move shop_${service}.1 one`);
  const keys = await swarmKeys();
  await servers.shift()?.remove();
  await until("one is down", async () => /Down/.test(await firstServer().run("docker node ls")));
  const spare = await rent("spare");
  const [remove = "", add = "", ...others] = commandsIn(blockUnder("When a host fails", "sh"));
  assert.match(await type(`cd / && ${remove}`), /instead.*shop_backup +\d{4}-.*saved the swarm's state/s);
  await assertRows();
  assert.deepEqual(others, []);
  await type(add);
  servers.push(spare);
  await assertRows();
  for (const key of (await swarmKeys()).split("\n")) assert.ok(!keys.includes(key));
});

test("the working host that has built the images is removed with its data, and the jobs still run", async () => {
  if ((await hostOf("db")) !== "two") await type("skein service move shop_db two");
  await type("skein hosts remove two");
  const removed = servers.shift();
  assert.equal(await removed?.run("docker info -f '{{.Swarm.LocalNodeState}}'"), "inactive");
  await removed?.remove();
  await assertRows();
  for (const job of ["backup", "restore", "restore-uploads", "repository"]) await type(`skein job run shop_${job}`);
  await assertRows();
});

test("new hosts restore every row and upload", async () => {
  await type("skein job run shop_backup");
  await rentServers("four", "five", "six");
  await follow("Restore on new hosts");
  await assertRows();
  assert.equal(await visit(firstServer()), "second");
});
