/** `docker plugin`: packages, settings, refusals, and what a crash leaves. The plugins' processes are fakes. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import { test } from "node:test";
import { checkGranted, pluginConfig, pluginDocument, privilegesOf } from "../../../../src/engine/plugins/config.ts";
import { hostPathOf } from "../../../../src/engine/plugins/spec.ts";
import { eventually } from "../../../support/wait.ts";
import { request, type TestHost, testHost } from "../fakes.ts";

const CONFIG = {
  entrypoint: ["/plugin"],
  args: { name: "args", settable: ["value"], value: ["-v"] },
  env: [
    { name: "DEBUG", settable: ["value"], value: "0" },
    { name: "FIXED", value: "1" },
  ],
  interface: { socket: "p.sock", types: ["docker.volumedriver/1.0"] },
  linux: { capabilities: ["CAP_SYS_ADMIN"] },
  mounts: [{ name: "state", source: "/etc", destination: "/state", type: "bind", settable: ["source"] }],
  network: { type: "host" },
};
const access = { auth: undefined, signal: new AbortController().signal };
const digestOf = (bytes: Buffer) => `sha256:${createHash("sha256").update(bytes).digest("hex")}`;

/** Archives what the script creates. */
function archive({ root }: TestHost, script: string, ...args: string[]): Buffer {
  const cwd = mkdtempSync(join(root, "context-"));
  return execFileSync("sh", ["-ec", `${script}; tar -c .`, "sh", ...args], { cwd });
}

function create(host: TestHost, name: string, config: object = {}, script = "mkdir rootfs; echo 1 >rootfs/version") {
  const context = archive(host, `printf %s "$1" >config.json; ${script}`, JSON.stringify({ ...CONFIG, ...config }));
  return host.engine.plugins.create(name, Readable.from([context]));
}

/** Gives the host a registry in memory, and returns its blobs and tags. */
function useRegistry({ runtime }: TestHost) {
  const [blobs, tags] = [new Map<string, Buffer>(), new Map<string, string>()];
  const bytesOf = (digest: string) => blobs.get(digest) ?? assert.fail(digest);
  runtime.images.sink = async (name) => ({
    has: async (digest) => blobs.has(digest),
    putBlob: async ({ digest }, open) => void blobs.set(digest, await buffer(open())),
    putManifest: async ({ digest }, bytes) => void [blobs.set(digest, bytes), tags.set(name, digest)],
  });
  runtime.images.source = async (name) => ({
    top: tags.get(name) ?? "",
    source: {
      manifest: async (digest) => ({ bytes: bytesOf(digest), digest, mediaType: "" }),
      blob: (digest) => Readable.from([bytesOf(digest)]),
    },
  });
  const put = (bytes: Buffer, mediaType = "") => {
    blobs.set(digestOf(bytes), bytes);
    return { mediaType, digest: digestOf(bytes), size: bytes.length };
  };
  const json = (value: object) => Buffer.from(JSON.stringify(value));
  return {
    blobs,
    publish(name: string, config: object, layers: Buffer[], type = "application/vnd.docker.plugin.v1+json") {
      const parts = { config: put(json({ ...CONFIG, ...config }), type), layers: layers.map((one) => put(one)) };
      tags.set(`docker.io/library/${name}:latest`, put(json({ schemaVersion: 2, ...parts })).digest);
    },
  };
}

async function download(host: TestHost, verb: "install" | "upgrade", name: string, remote: string) {
  const { plugins } = host.engine;
  const source = { remote, ...access };
  await Array.fromAsync(plugins[verb](name, source, await plugins.privileges(source)).progress);
}

const shown = (host: TestHost, name: string) => pluginDocument(host.engine.plugins.inspect(name), "");
const dirOf = (host: TestHost, name: string) => join(host.root, "data/plugins", shown(host, name).Id);

test("a plugin is pushed, installed and upgraded, and keeps its settings and its volumes' files", async () => {
  await using host = await testHost();
  const { plugins } = host.engine;
  useRegistry(host);
  await create(host, "one");
  const env = [...CONFIG.env, { name: "NEW", value: "x" }];
  await create(host, "two", { env }, "mkdir rootfs; echo 2 >rootfs/version");
  for (const name of ["one", "two"]) await Array.fromAsync(plugins.push(name, access));
  assert.deepEqual(
    (await plugins.privileges({ remote: "one", ...access })).map(({ Name, Value }) => `${Name} ${Value}`),
    ["network host", "mount /etc", "capabilities CAP_SYS_ADMIN"],
  );
  await download(host, "install", "mine", "one");
  await plugins.set("mine", ["DEBUG=a=b", "state.source=/srv"]);
  mkdirSync(join(dirOf(host, "mine"), "propagated-mount/volume"), { recursive: true });
  await download(host, "upgrade", "mine", "two");
  await host.restart();
  const { Settings, Config, PluginReference } = shown(host, "mine:latest");
  assert.deepEqual(Settings.Env, ["DEBUG=a=b", "FIXED=1", "NEW=x"]);
  assert.deepEqual([Config.Mounts[0]?.Source, PluginReference], ["/srv", "docker.io/library/two:latest"]);
  assert.equal(readFileSync(join(dirOf(host, "mine"), "rootfs/version"), "utf8"), "2\n");
  assert.deepEqual(readdirSync(join(dirOf(host, "mine"), "propagated-mount")), ["volume"]);
  assert.equal(host.engine.plugins.list(new Map([["enabled", ["false"]]])).length, 3);
  assert.deepEqual(host.engine.plugins.list(new Map([["capability", ["logdriver"]]])), []);
});

test("layers are applied in order, with their deletions", async () => {
  await using host = await testHost();
  const lower = archive(host, "mkdir a b; touch a/old b/gone b/kept");
  const upper = archive(host, "mkdir a b; touch a/.wh..wh..opq a/new b/.wh.gone");
  useRegistry(host).publish("layered", {}, [lower, upper]);
  await download(host, "install", "", "layered");
  const files = readdirSync(join(dirOf(host, "layered"), "rootfs"), { recursive: true });
  assert.deepEqual(files.sort(), ["a", "a/new", "b", "b/kept"]);
});

test("other types are refused by name, and bad packages leave nothing behind", async () => {
  await using host = await testHost();
  const { plugins } = host.engine;
  const registry = useRegistry(host);
  const types = { logdriver: "log", csinode: "CSI", networkdriver: "network", authz: "authorization" };
  for (const [type, name] of Object.entries(types)) {
    const config = { interface: { socket: "p.sock", types: ["docker.volumedriver/1.0", `docker.${type}/1.0`] } };
    const refusal = { status: 501, message: new RegExp(`${name} plugins \\(docker.${type}/1.0\\)`) };
    registry.publish(type, config, []);
    await assert.rejects(create(host, type, config), refusal);
    await assert.rejects(download(host, "install", "", type), refusal);
  }
  await assert.rejects(create(host, "p", {}, "true"), { status: 400, message: "no rootfs found" });
  await assert.rejects(create(host, "p", {}, "mkdir d; ln -s d rootfs"), { message: "no rootfs found" });
  await assert.rejects(create(host, "p", {}, "rm config.json"), { status: 400, message: "config not found" });
  await assert.rejects(create(host, "p", {}, "echo { >config.json"), { status: 400, message: /failed to parse/ });
  await assert.rejects(create(host, "p", { interface: { ...CONFIG.interface, socket: "../s" } }), { status: 400 });
  await assert.rejects(create(host, "Upper"), { status: 400 });
  const layer = archive(host, "touch file");
  registry.publish("image", {}, [layer], "application/vnd.oci.image.config.v1+json");
  await assert.rejects(download(host, "install", "", "image"), /did not find plugin config/);
  registry.publish("good", {}, [layer]);
  await assert.rejects(
    Array.fromAsync(plugins.install("", { remote: "good", ...access }, []).progress),
    /incorrect privileges/,
  );
  registry.blobs.set(digestOf(layer), archive(host, "touch other"));
  await assert.rejects(download(host, "install", "", "good"), /the registry sent sha256:\w+ instead of/);
  assert.deepEqual(readdirSync(join(host.root, "data/plugins"), { recursive: true }), ["tmp"]);
  await create(host, "p");
  await assert.rejects(create(host, "p:latest"), { status: 409 });
});

test("every privilege must be the one that was granted, also the first or only one (CVE-2026-33997)", () => {
  const linux = { capabilities: ["CAP_SYS_ADMIN"] };
  for (const document of [{ linux }, { linux, network: { type: "host" } }]) {
    const config = pluginConfig(document, "");
    const required = privilegesOf(config);
    assert.equal(required.length, Object.keys(document).length);
    checkGranted(config, required.toReversed());
    for (const [index, privilege] of required.entries())
      assert.throws(() => checkGranted(config, required.with(index, { ...privilege, Value: ["other"] })), /incorrect/);
  }
});

test("a bad setting changes nothing", async () => {
  await using host = await testHost();
  await create(host, "p");
  const refused = {
    "FIXED=2": /"FIXED" is not settable/,
    "state.path=/": /not settable/,
    "X=1": /not found/,
    "=1": /invalid format/,
  };
  for (const [assignment, message] of Object.entries(refused))
    await assert.rejects(host.engine.plugins.set("p", ["DEBUG=1", assignment]), { status: 400, message });
  assert.deepEqual(shown(host, "p").Settings.Env, ["DEBUG=0", "FIXED=1"]);
});

test("a slow plugin stays enabled, is restarted, outlives the daemon, and stops after the containers", async () => {
  await using host = await testHost();
  const { runtime } = host;
  const until = (what: string, holds: () => boolean) =>
    eventually(what, async () => holds() || void (await host.clock.advanceAsync(500)));
  await create(host, "slow");
  const id = `plugin-${shown(host, "slow").Id}`;
  const enabling = assert.rejects(
    host.engine.plugins.enable("slow", 1),
    /is enabled, but has not opened p.sock in 1 s/,
  );
  await until("it is enabled", () => shown(host, "slow").Enabled);
  await enabling;
  const { hostname, args, capAdd, hasEmptyNetwork } = runtime.specs.get(id) ?? assert.fail();
  assert.deepEqual([hostname, args, capAdd, hasEmptyNetwork], ["host-1", ["/plugin", "-v"], ["CAP_SYS_ADMIN"], false]);
  await assert.rejects(host.engine.plugins.remove("slow", false), { status: 409 });

  const first = runtime.processes.get(id);
  first?.end(1);
  await until("it is restarted", () => ![first, undefined].includes(runtime.processes.get(id)));
  const second = runtime.processes.get(id);
  await host.engine[Symbol.asyncDispose]();
  await host.restart();
  assert.deepEqual(host.engine.plugins.volumeDrivers(), ["slow:latest"]);
  const { Id } = await host.engine.containers.create(request());
  await host.engine.containers.start(Id);
  assert.equal(runtime.processes.get(id), second);
  await host.engine.powerOff();
  assert.deepEqual(
    runtime.signals.map((one) => one.id),
    [Id, id],
  );
  assert.equal(shown(host, "slow").Enabled, true);
});

test("an interrupted upgrade is completed, and an unreadable plugin is left alone", async () => {
  await using host = await testHost();
  for (const name of ["p", "broken"]) await create(host, name);
  const [dir, broken] = [dirOf(host, "p"), join(dirOf(host, "broken"), "config.json")];
  mkdirSync(join(dir, "upgrade/rootfs/new"), { recursive: true });
  renameSync(join(dir, "config.json"), join(dir, "upgrade/config.json"));
  writeFileSync(broken, "{");
  await host.restart();
  assert.deepEqual(readdirSync(join(dirOf(host, "p"), "rootfs")), ["new"]);
  assert.deepEqual([host.engine.plugins.list(new Map()).length, readFileSync(broken, "utf8")], [1, "{"]);
});

test("a returned path leads into the propagated mount or the plugin's root", () => {
  const plugin = pluginDocument({ Config: { PropagatedMount: "/mnt/" } }, "");
  assert.deepEqual(
    ["/mnt/a", "/mnt2/a", "/mnt/../../etc"].map((path) => hostPathOf(plugin, "/p", path)),
    ["/p/propagated-mount/a", "/p/rootfs/mnt2/a", "/p/rootfs/etc"],
  );
});
