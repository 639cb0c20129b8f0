/** The site of the guide of 0.7.0, set up by that release, and upgraded under traffic. The tests build on each other. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after, test, type TestContext } from "node:test";
import { earlierCheckout, earlierPackage, RELEASE_0_7 } from "../support/earlier-version.ts";
import { duringRequests } from "../support/https/load.ts";
import { root, version } from "../support/package.ts";
import { blockUnder, cgi, commandsIn, DOMAIN, openShop, shopProject, until } from "../support/rented/shop.ts";

const oldPackage = earlierPackage(RELEASE_0_7, "0.7.0");
const readOldPage = (page: string) => readFileSync(join(earlierCheckout(RELEASE_0_7), "docs", page), "utf8");
const oldGuide = readOldPage("install.md");
const oldProject = shopProject(readOldPage);
const names = ["one", "two", "three"];
const GIT = "git -C /srv/skein -c user.name=test -c user.email=test@example.org";

const held = new AsyncDisposableStack();
after(() => held.disposeAsync());
const shop = await openShop(held, "10.63.44.0/24");
const { laptop, servers, visitor, type, follow, write, assertRows, alerts } = shop;
visitor.defaults = { path: "/cgi-bin/echo" };

const onAll = (command: string) => Promise.all(servers.map((server) => server.run(command)));
const RUNNING = "docker inspect -f '{{.Name}} {{.Id}} {{.State.StartedAt}} {{.State.Pid}}' $(docker ps -q)";
const containers = async () => (await onAll(RUNNING)).flatMap((list) => list.split("\n")).sort();
const containersExceptApp = async () => (await containers()).filter((line) => !line.startsWith("/shop_app."));
const runtimes = () => onAll("docker info -f '{{.DefaultRuntime}}'");
let original: string[] = [];

/** Visitors write rows through every host, and others reuse their connections. No request may fail, and no row be lost. */
async function underTraffic(t: TestContext, pages: string[], action: () => Promise<unknown>): Promise<void> {
  const earlierRows = shop.acknowledged.length;
  let seen: string[] = [];
  const { sent, failures } = await duringRequests(visitor, names, DOMAIN, async () => {
    seen = await shop.seenDuring(action);
  });
  const rows = shop.acknowledged.length - earlierRows;
  t.diagnostic(`${sent + 2 * rows} requests, ${rows} new rows, ${(await containers()).length} containers`);
  assert.deepEqual({ seen, failures }, { seen: pages, failures: [] });
  await assertRows();
}

test("the client and the package of 0.7.0 set up the site of their guide", async () => {
  // The repository's last commit has the tree of 0.7.0, until it is reverted.
  execFileSync("git", ["archive", "--output", join(laptop.machine.root, "root/old.tar"), RELEASE_0_7], { cwd: root });
  await laptop.machine.run(`set -e
    ${GIT} rm -rq . && tar -C /srv/skein -xf old.tar && ${GIT} add -A && ${GIT} commit -qm 0.7.0
    mv /srv/packages/* /root`);
  laptop.machine.copy(oldPackage, "srv/packages");
  write({
    ...oldProject,
    "www/cgi-bin/echo": cgi("cat"),
  });
  await shop.rentServers(...names);

  for (const step of ["1.", "2.", "3."]) await follow(step, oldGuide);
  await assertRows();
  await visitor.serial(names, DOMAIN);
  assert.match(await follow("4.", oldGuide), /snapshot \w+ saved/);
  assert.deepEqual(await runtimes(), ["crun", "crun", "crun"]);
  original = await containers();
  assert.equal(original.length, 6, "three proxies, two replicas and the database");
});

test("the upgrade restarts no container, fails no request and keeps the certificate", async (t) => {
  await laptop.machine.run(`${GIT} revert --no-edit HEAD && rm /srv/packages/* && mv /root/*.deb /srv/packages`);
  const [updateClient = "", upgradeHosts = ""] = commandsIn(blockUnder("Upgrade Skein", "sh", oldGuide));
  await type(updateClient);
  const certificate = await visitor.serial(names, DOMAIN);
  await underTraffic(t, ["first"], async () => {
    assert.match(await type(upgradeHosts), /Upgraded 3 hosts/);
    await until("the store is migrated", () => type("skein doctor"));
  });
  assert.deepEqual(await containers(), original);
  assert.equal(await visitor.serial(names, DOMAIN), certificate);
  assert.deepEqual(await runtimes(), ["runc", "runc", "runc"]);
  for (const text of await onAll("skein version --json")) assert.equal(JSON.parse(text).engine.version, version);
});

test("the next unchanged deploy restarts nothing", async (t) => {
  await underTraffic(t, ["first"], async () => assert.match(await type("skein deploy"), /Nothing needs to change/));
  assert.deepEqual(await containers(), original);
});

test("a release and its rollback replace only the application", async (t) => {
  const others = await containersExceptApp();
  const pages = () => Promise.all(servers.map((server) => shop.visit(server)));
  write({ "www/index.html": "second" });
  await underTraffic(t, ["first", "second"], () => type("skein deploy"));
  assert.deepEqual(await pages(), ["second", "second", "second"]);
  await underTraffic(t, ["first", "second"], () => type("skein rollback shop"));
  assert.deepEqual(await pages(), ["first", "first", "first"]);
  assert.deepEqual(await containersExceptApp(), others);
  write({ "www/index.html": "first" });
});

test("the backup job still runs, doctor finds nothing, and no alert has been sent", async (t) => {
  const before = await containers();
  await underTraffic(t, ["first"], async () =>
    assert.match(await type("skein job run shop_backup"), /snapshot \w+ saved/),
  );
  assert.deepEqual(await containers(), before);
  await type("skein doctor");
  assert.deepEqual(alerts("problems"), []);
  const messages = shop.chat.bodies("/topic").length;
  await type("skein alerts test");
  assert.equal(shop.chat.bodies("/topic").length, messages + 1);
});

test("the database's next task starts on its rows", async () => {
  const database = async () => (await containers()).filter((line) => line.startsWith("/shop_db."));
  const before = await database();
  await type("docker service update --quiet --force shop_db");
  await assertRows();
  assert.notDeepEqual(await database(), before);
});
