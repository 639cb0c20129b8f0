/** Volumes of a legacy plugin, with a mock that records its calls, fails, hangs and comes late. */
import assert from "node:assert/strict";
import { once } from "node:events";
import {
  chmodSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { populateIfEmpty } from "../../../../src/engine/files/populate.ts";
import { volumeCreate } from "../../../../src/engine/request-schemas.ts";
import { writeCertificates } from "../../../support/certificates.ts";
import { MockVolumePlugin } from "../../../support/volume-plugin.ts";
import { consistently, eventually } from "../../../support/wait.ts";
import { request, settle, testHost } from "../fakes.ts";

const NEVER = new Promise<undefined>(() => {});

async function setUp(t: TestContext) {
  const dir = mkdtempSync(join(tmpdir(), "plugin-"));
  const socket = join(dir, "run/mock.sock");
  const plugin = await new MockVolumePlugin(join(dir, "data")).listen(socket);
  const host = await testHost({ pluginDirectories: { sockets: [join(dir, "run")], specs: [join(dir, "etc")] } });
  t.after(async () => {
    await host[Symbol.asyncDispose]();
    await plugin[Symbol.asyncDispose]();
    rmSync(dir, { recursive: true });
  });
  await host.engine.volumes.list(new Map());
  /** Lets virtual time pass until the condition holds. */
  const until = (what: string, holds: () => boolean, stepMs = 100) =>
    eventually(what, async () => holds() || void (await host.clock.advanceAsync(stepMs)));
  const inTime = async <T>(work: Promise<T>, stepMs = 2_000): Promise<T> => {
    let isDone = false;
    void work.catch(() => {}).then(() => (isDone = true));
    await until("the request ends", () => isDone, stepMs);
    return await work;
  };
  const create = async (bind: string, VolumeDriver = "") =>
    (await host.engine.containers.create(request({ host: { Binds: [bind], VolumeDriver } }))).Id;
  return {
    dir,
    socket,
    plugin,
    host,
    until,
    inTime,
    create,
    volume: (Name: string, Driver = "mock", more = {}) =>
      host.engine.volumes.create(volumeCreate({ Name, Driver, ...more }, "")),
    async run(bind: string, driver = "") {
      const id = await create(bind, driver);
      await host.engine.containers.start(id);
      return id;
    },
    async names(filters: Record<string, string[]> = {}) {
      const { Volumes } = await host.engine.volumes.list(new Map(Object.entries(filters)));
      return Volumes.map(({ Driver, Name }) => `${Driver} ${Name}`).sort();
    },
    async crash() {
      await host.engine[Symbol.asyncDispose]();
      await host.restart();
    },
    hasLocalFiles: (name: string) => existsSync(join(host.root, "data/volumes", name, "_data")),
  };
}

test("a volume is created, listed, inspected and removed in its plugin; labels stay here", async (t) => {
  const { plugin, host, volume, names, crash, hasLocalFiles } = await setUp(t);
  await volume("local-one", "local");
  for (const name of ["data", "server/share", "x"])
    await volume(name, "mock", { DriverOpts: { type: "ssd" }, Labels: { a: "b" } });
  await volume("data");
  assert.deepEqual(
    plugin.calls.find(({ verb }) => verb === "Create"),
    { verb: "Create", Name: "data", Opts: { type: "ssd" } },
  );
  assert.equal(plugin.count("Create"), 3);
  await crash();
  assert.deepEqual(await names(), ["local local-one", "mock data", "mock server/share", "mock x"]);
  assert.deepEqual(await names({ driver: ["local"] }), ["local local-one"]);
  assert.deepEqual(await names({ label: ["a=b"], name: ["share"] }), ["mock server/share"]);
  const { CreatedAt: _, ...shown } = structuredClone(await host.engine.volumes.inspect("data"));
  const common = { Driver: "mock", Mountpoint: "", Name: "data", Scope: "global", Status: { backend: "mock" } };
  assert.deepEqual(shown, { ...common, Labels: { a: "b" }, Options: { type: "ssd" } });
  assert.equal(hasLocalFiles("data"), false);
  await assert.rejects(volume("data", "local"), { status: 409, message: /already exists with the "mock" driver/ });
  await assert.rejects(volume("local-one"), { status: 409, message: /already exists with the "local" driver/ });
  await assert.rejects(volume("a\nb"), { status: 400 });
  assert.deepEqual((await host.engine.volumes.prune(new Map([["all", ["1"]]]))).VolumesDeleted, ["local-one"]);
  for (const name of ["data", "server/share", "x"]) await host.engine.volumes.remove(name, false);
  assert.deepEqual([readdirSync(plugin.dir), readdirSync(join(host.root, "data/volumes"))], [[], []]);
});

test("containers share one Mount, made at the first start; the last exit waits for the Unmount", async (t) => {
  const { plugin, host, create, run } = await setUp(t);
  const { containers, volumes } = host.engine;
  const first = await create("data:/data", "mock");
  assert.equal(plugin.count("Mount"), 0);
  await containers.start(first);
  const second = await run("data:/data");
  assert.equal(host.runtime.specs.get(second)?.mounts[0]?.source, plugin.pathOf("data"));
  assert.match(JSON.stringify((await containers.inspect(second, {})).Mounts), /"Driver":"mock"/);
  await containers.stop(first, {});
  assert.deepEqual([plugin.count("Mount"), plugin.count("Unmount")], [1, 0]);
  await assert.rejects(volumes.remove("data", true), { status: 409, message: /volume is in use/ });

  const unmounted = Promise.withResolvers<undefined>();
  plugin.intercept = ({ verb }) => (verb === "Unmount" ? unmounted.promise : undefined);
  let hasEnded = false;
  const ended = containers.wait(second, "not-running").exit.then(() => (hasEnded = true));
  host.runtime.processes.get(second)?.end(0);
  await eventually("Unmount arrives", () => plugin.count("Unmount") === 1);
  await settle();
  assert.deepEqual([hasEnded, containers.state(second).isUnmounting], [false, true]);
  unmounted.resolve(undefined);
  await ended;
  assert.equal(plugin.mounts.size, 0);
});

test("a plugin's mounts take turns, and one that hangs delays the next only briefly", async (t) => {
  const { plugin, host, create } = await setUp(t);
  const [stuck, other] = [await create("stuck:/data", "mock"), await create("other:/data", "mock")];
  plugin.intercept = ({ verb, Name }) => (verb === "Mount" && Name === "stuck" ? NEVER : undefined);
  host.engine.containers.start(stuck).catch(() => {});
  await eventually("Mount arrives", () => plugin.count("Mount") === 1);
  const starting = host.engine.containers.start(other);
  await consistently("the next one waits", () => plugin.count("Mount") === 1, 200);
  await host.clock.advanceAsync(2_000);
  await starting;
  assert.deepEqual([...plugin.mounts.values()], ["other"]);
});

test("anonymous volumes are the plugin's, and go with their container", async (t) => {
  const { plugin, host } = await setUp(t);
  const wanted = request({ config: { Volumes: { "/a": {}, "/b": {} } }, host: { VolumeDriver: "mock" } });
  const { Id } = await host.engine.containers.create(wanted);
  assert.equal(readdirSync(plugin.dir).length, 2);
  await host.engine.containers.remove(Id, { force: true, volumes: true });
  assert.deepEqual(readdirSync(plugin.dir), []);
});

test("a volume that another node has created is found without a driver's name", async (t) => {
  const { plugin, host, run, names, volume, hasLocalFiles } = await setUp(t);
  mkdirSync(plugin.pathOf("shared"));
  const id = await run("shared:/data");
  assert.deepEqual(
    [[...plugin.mounts.values()], plugin.count("Create"), hasLocalFiles("shared")],
    [["shared"], 0, false],
  );
  await host.engine.containers.remove(id, { force: true, volumes: true });
  // And removed.
  rmSync(plugin.pathOf("shared"), { recursive: true });
  assert.deepEqual(await names(), []);
  await assert.rejects(host.engine.volumes.inspect("shared"), { status: 404 });
  assert.equal((await volume("shared", "local")).Driver, "local");
});

test("a plugin whose backend is down loses no record and no name", async (t) => {
  const { plugin, host, volume, names, create, hasLocalFiles } = await setUp(t);
  await volume("data");
  mkdirSync(plugin.pathOf("elsewhere"));
  await names();
  plugin.intercept = () => ({ Err: "the backend is down" });
  assert.deepEqual(await names(), ["mock data", "mock elsewhere"]);
  for (const name of ["data", "elsewhere"]) {
    await assert.rejects(create(`${name}:/data`), {
      message: `create ${name}: VolumeDriver.Create: the backend is down`,
    });
    await assert.rejects(host.engine.volumes.remove(name, true), /the backend is down/);
    assert.equal(hasLocalFiles(name), false);
  }
  await assert.rejects(volume("data", "local"), { status: 409 });
});

test("a hung plugin delays only its users, and no local volume takes its place", async (t) => {
  const { plugin, host, volume, names, create, run, inTime, until, hasLocalFiles } = await setUp(t);
  await volume("data");
  await volume("plain", "local");
  mkdirSync(plugin.pathOf("elsewhere"));
  await names();
  const user = await create("data:/data");
  plugin.intercept = () => NEVER;
  const starting = host.engine.containers.start(user);
  starting.catch(() => {});
  await eventually("Mount arrives", () => plugin.count("Mount") === 1);
  // No virtual time passes for these.
  await run("plain:/data");
  await run("/anonymous");
  await run("explicit:/data", "local");
  const { Warnings } = await inTime(host.engine.volumes.list(new Map()));
  assert.deepEqual(Warnings, ["list mock: plugin mock is not responding"]);
  await run("fresh:/data");
  assert.deepEqual(await names({ driver: ["mock"] }), ["mock data", "mock elsewhere"]);
  await assert.rejects(inTime(starting, 20_000), /VolumeDriver.Mount: plugin mock: no response within 120 s/);
  const creating = create("elsewhere:/data");
  await eventually("Get arrives", () => plugin.calls.some(({ verb, Name }) => verb === "Get" && Name === "elsewhere"));
  await assert.rejects(inTime(creating, 20_000), /no response within 60 s/);
  assert.deepEqual([hasLocalFiles("data"), hasLocalFiles("elsewhere"), plugin.count("Mount")], [false, false, 1]);

  plugin.intercept = () => undefined;
  const lists = plugin.count("List");
  await until("it is asked again", () => plugin.count("List") > lists, 20_000);
  await eventually("it is listed", async () => (await host.engine.volumes.list(new Map())).Warnings === null);
});

test("a late plugin is awaited by its users only, also after a restart", async (t) => {
  const { plugin, socket, host, volume, create, run, inTime, crash, hasLocalFiles } = await setUp(t);
  await volume("data");
  const user = await create("data:/data");
  await plugin[Symbol.asyncDispose]();
  await crash();
  await run("plain:/data");
  await assert.rejects(inTime(create("data:/data")), /plugin "mock" not found/);
  await assert.rejects(inTime(host.engine.volumes.remove("data", false)), /in use/);
  assert.equal(hasLocalFiles("data"), false);
  const starting = host.engine.containers.start(user);
  await host.clock.advanceAsync(3_000);
  await plugin.listen(socket);
  await inTime(starting, 20);
  assert.deepEqual([...plugin.mounts.values()], ["data"]);
});

test("an Unmount is repeated only if it was not sent", async (t) => {
  const { plugin, socket, host, run, inTime, until, crash } = await setUp(t);
  const id = await run("data:/data", "mock");
  await plugin[Symbol.asyncDispose]();
  await inTime(host.engine.containers.stop(id, { timeout: -1 }));
  await plugin.listen(socket);
  await until("it is unmounted", () => plugin.mounts.size === 0);

  await host.engine.containers.start(id);
  plugin.intercept = ({ verb }) => (verb === "Unmount" ? "reset" : undefined);
  await host.engine.containers.stop(id, {});
  await host.clock.advanceAsync(60_000);
  assert.deepEqual([plugin.count("Unmount"), plugin.mounts.size], [2, 1]);
  plugin.intercept = () => undefined;
  await crash();
  await eventually("the next daemon unmounts it", () => plugin.mounts.size === 0);
});

test("a crash keeps a running container's mount, and leaks none that was in progress", async (t) => {
  const { plugin, host, run, create, crash } = await setUp(t);
  const running = await run("kept:/data", "mock");
  const starting = await create("half:/data", "mock");
  plugin.intercept = ({ verb, ID = "", Name }) => (verb === "Mount" && plugin.mounts.set(ID, Name) ? NEVER : undefined);
  host.engine.containers.start(starting).catch(() => {});
  await eventually("both are mounted", () => plugin.mounts.size === 2);
  plugin.intercept = () => undefined;
  await crash();
  await eventually("the unused one is unmounted", () => plugin.mounts.size === 1);
  const other = await run("kept:/data");
  assert.deepEqual([[...plugin.mounts.values()], plugin.count("Mount")], [["kept"], 2]);
  for (const id of [running, other]) await host.engine.containers.stop(id, {});
  await eventually("nothing is mounted", () => plugin.mounts.size === 0);
});

test("a mount from before a reboot is not trusted", async (t) => {
  const { plugin, host, run, crash } = await setUp(t);
  const id = await run("data:/data", "mock");
  const [before] = plugin.mounts.keys();
  host.runtime.processes.clear();
  rmSync(join(host.root, "run"), { recursive: true });
  await crash();
  await host.engine.containers.start(id);
  assert.deepEqual([plugin.mounts.size, plugin.mounts.has(before ?? "")], [1, false]);
});

test("a bad answer to Mount fails the start, and leaves nothing mounted", async (t) => {
  const { plugin, host, create, until, dir } = await setUp(t);
  const id = await create("data:/data", "mock");
  const answers = [
    [{ Err: "the disk is attached elsewhere" }, /VolumeDriver.Mount: the disk is attached elsewhere/, 0],
    [{}, /returned "" as the path/, 1],
    [{ Mountpoint: join(dir, "nothing") }, /nothing, which is not accessible/, 2],
    [{ Mountpoint: 5 }, /Mountpoint/, 3],
  ] as const;
  for (const [answer, message, unmounts] of answers) {
    plugin.intercept = ({ verb }) => (verb === "Mount" ? answer : undefined);
    await assert.rejects(host.engine.containers.start(id), message);
    await until("an uncertain Mount is undone", () => plugin.count("Unmount") === unmounts);
  }
  assert.equal(host.runtime.processes.size, 0);
});

test("a forced removal forgets a volume whose plugin is gone", async (t) => {
  const { plugin, host, volume, names, inTime } = await setUp(t);
  await volume("data");
  await names();
  await plugin[Symbol.asyncDispose]();
  await assert.rejects(inTime(host.engine.volumes.remove("data", false)), { status: 500, message: /not found/ });
  await host.engine.volumes.remove("data", true);
  assert.deepEqual([await names(), readdirSync(plugin.dir)], [[], ["data"]]);
});

test("plugins are advertised as they appear, stay while they restart, and other types are refused", async (t) => {
  const { dir, plugin, host, volume, names, until } = await setUp(t);
  const { plugins } = host.engine;
  let changes = 0;
  t.after(plugins.onVolumeDriversChange(() => changes++));
  await using other = await new MockVolumePlugin(join(dir, "other")).listen(join(dir, "other.sock"));
  mkdirSync(join(dir, "etc/other"), { recursive: true });
  writeFileSync(join(dir, "etc/other/other.spec"), `unix://${dir}/other.sock\n`);
  await until("the change is noticed", () => changes === 1);
  await plugin[Symbol.asyncDispose]();
  assert.deepEqual(plugins.volumeDrivers(), ["mock", "other"]);
  other.implements = ["LogDriver"];
  await assert.rejects(volume("data", "other"), /plugin other is not a volume plugin: it implements \[LogDriver\]/);
  assert.deepEqual([plugins.volumeDrivers(), await names(), other.count("Create")], [["mock"], [], 0]);
});

test("a plugin behind TLS gets the client's certificate, and must have one of the named CA", async (t) => {
  const { dir, volume, inTime } = await setUp(t);
  const plugin = new MockVolumePlugin(join(dir, "remote"));
  for (const name of ["etc", "ours", "theirs"]) mkdirSync(join(dir, name));
  const { server, client } = await writeCertificates(join(dir, "ours"), ["server", "client"], ["127.0.0.1"]);
  const { stranger } = await writeCertificates(join(dir, "theirs"), ["stranger"], ["127.0.0.1"]);
  const [ca, cert, key] = [server.ca, server.cert, server.key].map((path) => readFileSync(path));
  await using listener = createServer({ ca, cert, key, requestCert: true }, plugin.handle);
  await once(listener.listen(0, "127.0.0.1"), "listening");
  const Addr = `https://127.0.0.1:${(listener.address() as AddressInfo).port}`;
  const announce = (name: string, CAFile: string) =>
    writeFileSync(
      join(dir, `etc/${name}.json`),
      JSON.stringify({ Addr, TLSConfig: { CAFile, CertFile: client.cert, KeyFile: client.key } }),
    );
  announce("secure", client.ca);
  announce("wrong", stranger.ca);
  writeFileSync(join(dir, "etc/bad.spec"), "ftp://127.0.0.1");
  await volume("data", "secure");
  await assert.rejects(inTime(volume("other", "wrong"), 500), /plugin wrong is not reachable: .*certificate/);
  await assert.rejects(
    inTime(volume("other", "bad")),
    /bad.spec: "ftp:..127.0.0.1" is not a unix, tcp, http or https URL/,
  );
  assert.deepEqual(readdirSync(plugin.dir), ["data"]);
});

test("populating touches neither the plugin's other volumes nor another node's copy", async (t) => {
  const { dir } = await setUp(t);
  const [image, volume, theirs] = [join(dir, "image"), join(dir, "data/db"), ".skein-new.0123456789ab"];
  for (const path of [join(image, "sub"), join(volume, theirs), join(dir, "data/new")])
    mkdirSync(path, { recursive: true, mode: 0o755 });
  chmodSync(image, 0o710);
  writeFileSync(join(image, "sub/file"), "text");
  await populateIfEmpty(volume, image, "", true);
  assert.deepEqual(readdirSync(join(dir, "data"), { recursive: true }).sort(), [
    "db",
    `db/${theirs}`,
    "db/sub",
    "db/sub/file",
    "new",
  ]);
  assert.equal(statSync(volume).mode & 0o777, 0o710);
});

test("the search before a first pin and a container's mounts say which volumes may be shared storage", async (t) => {
  const { host, plugin } = await setUp(t);
  const { volumes, containers, findVolumes } = host.engine;
  const nfs = { type: "nfs", o: "addr=127.0.0.1", device: ":/export" };
  for (const fields of [{ Name: "plain" }, { Name: "nfs", DriverOpts: nfs }, { Name: "used", Driver: "mock" }])
    await volumes.create(volumeCreate(fields, ""));
  mkdirSync(join(plugin.dir, "unused"));
  const found = await findVolumes(["plain", "nfs", "used", "unused", "absent"]);
  const expected = { plain: false, nfs: true, used: true, unused: true };
  assert.deepEqual(Object.fromEntries(found.map(({ name, hasOptions }) => [name, hasOptions])), expected);
  const { Id } = await containers.create(
    request({ host: { Binds: Object.keys(expected).map((name) => `${name}:/${name}`) } }),
  );
  const mounts = await containers.mounts(Id);
  assert.deepEqual(Object.fromEntries(mounts.map(({ target, hasOptions }) => [target.slice(1), hasOptions])), expected);
});
