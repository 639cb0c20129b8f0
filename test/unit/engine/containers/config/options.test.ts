/** The options of `docker run`: each is validated, discarded with a warning, or passed on. */
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { PassThrough } from "node:stream";
import { test } from "node:test";
import { removeTree } from "../../../../../src/base/storage/remove-tree.ts";
import { discardUnsupported, validateLimits } from "../../../../../src/engine/containers/config/limits.ts";
import { parseLink } from "../../../../../src/engine/containers/network/links.ts";
import { detailsText, logAttributes, verifyLogAttributes } from "../../../../../src/engine/logs/attributes.ts";
import { type HostConfig, hostConfig } from "../../../../../src/engine/request-schemas.ts";
import { verifyOptions } from "../../../../../src/engine/store/volume-options.ts";
import { mountHolding, mountsOfFormer } from "../../../../../src/kernel/mounts/mount-table.ts";
import { request, settle, testHost } from "../../fakes.ts";
import { pingGroupRange } from "../../../../../src/kernel/process/user-namespace.ts";
import { withoutController } from "../../../../support/privileges.ts";

const host = (fields: object) => hostConfig(fields, "");

test("invalid limits are rejected with Docker's messages", () => {
  const refuses = (fields: object, words: RegExp) => assert.throws(() => validateLimits(host(fields)), words);
  refuses({ Memory: 5 }, /Minimum memory limit allowed is 6MB/);
  refuses({ MemoryReservation: 5 }, /Minimum memory reservation allowed is 6MB/);
  refuses({ MemorySwappiness: 101 }, /valid memory swappiness range is 0-100/);
  refuses({ NanoCpus: 1e15 }, /range of CPUs is from 0\.01 to \d+\.00/);
  refuses({ NanoCpus: 1e9, CpuQuota: 5000 }, /Nano CPUs and CPU Quota cannot both be set/);
  refuses({ CpusetCpus: "x" }, /Invalid value x for cpuset cpus/);
  refuses({ CpusetCpus: "3-1" }, /Invalid value 3-1 for cpuset cpus/);
  refuses({ CpusetCpus: "0,99998" }, /Requested CPUs are not available - requested 0,99998, available: /);
  refuses({ BlkioWeight: 5 }, /Range of blkio weight/);
  refuses({ BlkioDeviceReadBps: [{ Path: "/dev/null", Rate: -1 }] }, /invalid device rate for BlkioDeviceReadBps/);
  validateLimits(host({ CpusetCpus: "0", NanoCpus: 1e7, MemorySwappiness: -1, OomScoreAdj: -1000 }));
});

test("ports published in the host's network are discarded with a warning", () => {
  const { warnings } = discardUnsupported(host({ NetworkMode: "host", PublishAllPorts: true }));
  assert.deepEqual(warnings, ["Published ports are discarded when using host network mode"]);
  assert.deepEqual(discardUnsupported(host({ NetworkMode: "bridge", PublishAllPorts: true })).warnings, []);
});

test("a weight for a disk whose scheduler has none is discarded with a warning; the others remain", (t) => {
  const sys = mkdtempSync(join(tmpdir(), "skein-sys-"));
  t.after(() => removeTree(sys));
  for (const [file, text] of [
    ["fs/cgroup/cgroup.controllers", "io"],
    ["dev/block/1:3/queue/scheduler", "[mq-deadline] bfq none\n"],
    ["dev/block/1:5/queue/scheduler", "mq-deadline [bfq] none\n"],
  ] as const) {
    mkdirSync(join(sys, file, ".."), { recursive: true });
    writeFileSync(join(sys, file), text);
  }
  const weights = ["/dev/null", "/dev/zero", "/dev/nosuch"].map((Path) => ({ Path, Weight: 300 }));
  const left = discardUnsupported(host({ BlkioWeightDevice: weights }), sys);
  assert.deepEqual(left.host.BlkioWeightDevice, weights.slice(1));
  assert.deepEqual(left.warnings, [
    "Block I/O weight_device needs the I/O scheduler bfq on /dev/null. Weight-device discarded.",
  ]);
});

test("links as the command line writes them and as they are stored", () => {
  assert.deepEqual(parseLink("db:store"), { ref: "db", alias: "store" });
  assert.deepEqual(parseLink("db"), { ref: "db", alias: "db" });
  assert.deepEqual(parseLink("/db:/web/store"), { ref: "db", alias: "store" });
  for (const bad of ["", ":", "a:b:c", ":a"]) assert.throws(() => parseLink(bad), /bad format for links/);
});

test("log attributes: what is listed or matches, sorted; tags from templates", () => {
  const subject = {
    id: "ab".repeat(32),
    name: "web",
    imageId: `sha256:${"cd".repeat(32)}`,
    config: { Image: "nginx", Env: ["A=1", "B=2", "C"], Labels: { x: "1", "y.z": "2" } },
  };
  const attributes = (Config: Record<string, string>) => logAttributes({ Type: "json-file", Config }, subject);
  assert.deepEqual(attributes({}), {});
  assert.deepEqual(attributes({ labels: "x,nosuch", "env-regex": "^[BC]" }), { B: "2", x: "1" });
  assert.deepEqual(attributes({ tag: "{{.Name}}/{{ .ID }}/{{.ImageName}}" }), { tag: "web/abababababab/nginx" });
  for (const [template, tag] of [
    ['{{index .ContainerLabels "y.z"}}-{{.ContainerLabels.x}}-{{.ContainerLabels.nosuch}}', "2-1-<no value>"],
    ["{{(.ExtraAttributes nil).x}} {{with .ExtraAttributes nil}}{{len .}}{{end}}", "1 1"],
    ['{{index (split .ImageName "g") 1 | upper}} {{truncate .FullID 3}} {{title .Name}}', "INX aba Web"],
    ['{{.ContainerName}} {{join .ContainerEnv ";"}} {{json .ContainerLabels}}', '/web A=1;B=2;C {"x":"1","y.z":"2"}'],
    ['{{index (split .Name ".") 2}}', "abababababab"],
  ] as const) {
    verifyLogAttributes({ tag: template });
    assert.equal(attributes({ tag: template, labels: "x" }).tag, tag);
  }
  assert.equal(detailsText({ a: "b c", d: "e=f" }), "a=b+c,d=e%3Df");
  assert.throws(() => verifyLogAttributes({ tag: "{{.Nope}}" }), /invalid log tag template: \{\{\.Nope\}\}/);
  assert.throws(() => verifyLogAttributes({ "labels-regex": "(" }), /invalid log opt regular expression/);
});

test("options of the local volume driver require one another", () => {
  verifyOptions("v", {});
  verifyOptions("v", { type: "tmpfs", device: "tmpfs" });
  assert.throws(() => verifyOptions("v", { type: "tmpfs" }), /create v: missing required option: "device"/);
  assert.throws(() => verifyOptions("v", { o: "bind" }), /create v: missing required option: "device"/);
  assert.throws(() => verifyOptions("v", { constructor: "x" }), /invalid option: "constructor"/);
  assert.throws(() => verifyOptions("v", { size: "1" }), /no quota support/);
});

test("the mount that a path lies on is the deepest, the last of equals, and never a mere prefix", () => {
  const table = [
    "1 0 0:1 / / rw shared:1 - ext4 /dev/a rw",
    "2 1 0:2 / /mnt rw master:3 - ext4 /dev/b rw",
    "3 2 0:3 / /mnt rw - tmpfs x rw",
    "4 1 0:4 / /with\\040space rw shared:9 - tmpfs x rw",
  ].join("\n");
  const mountOf = (path: string, table: string) => {
    const { at, fields } = mountHolding(path, table) ?? {};
    return { at, fields };
  };
  assert.deepEqual(mountOf("/mnt/x", table), { at: "/mnt", fields: "" });
  assert.deepEqual(mountOf("/mntx", table), { at: "/", fields: "shared:1" });
  assert.deepEqual(mountOf("/with space/x", table), { at: "/with space", fields: "shared:9" });
});

test("mounts of a file that was removed are found by its file system and its path there", () => {
  const ours = "1 0 8:1 / / rw - ext4 /dev/a rw\n2 1 0:2 /below /run rw - tmpfs x rw\n";
  const theirs = [
    "5 4 0:2 /below/a.sock//deleted /former ro,relatime - tmpfs x rw",
    "6 4 0:2 /below/a.sock /present rw - tmpfs x rw",
    "7 4 0:9 /below/a.sock//deleted /other-disk rw - tmpfs x rw",
    "8 4 0:2 /a.sock//deleted /other-file rw - tmpfs x rw",
  ].join("\n");
  const found = mountsOfFormer("/run/a.sock", ours, theirs).map(({ at, isReadOnly }) => [at, isReadOnly]);
  assert.deepEqual(found, [["/former", true]]);
});

test("an exec client detaches without closing its terminal; without a terminal, EOF is forwarded", async () => {
  await using engineHost = await testHost();
  const { engine, runtime } = engineHost;
  const { Id } = await engine.containers.create(request({ name: "web" }));
  await engine.containers.start(Id);
  for (const Tty of [true, false]) {
    const config = { Cmd: ["sh"], Tty, AttachStdin: true, AttachStdout: true, AttachStderr: true };
    const shape = {
      User: "",
      Privileged: false,
      Detach: false,
      DetachKeys: "",
      Env: [],
      WorkingDir: "",
      ConsoleSize: undefined,
    };
    const { Id: exec } = await engine.containers.execCreate(Id, { ...shape, ...config });
    const session = await engine.containers.execStart(exec, { detach: false, tty: Tty });
    const input = new PassThrough();
    const over = session.run({
      input,
      write: async () => {},
      writeAll: async () => {},
      signal: new AbortController().signal,
    });
    await settle();
    input.end();
    await settle();
    const { process } = runtime.execs.at(-1) ?? assert.fail("no exec");
    assert.equal(process.inputClosed, !Tty);
    process.end(0);
    await over;
  }
});

test("an image of another platform is not found; a container's dependencies must exist", async () => {
  await using engineHost = await testHost();
  const { containers } = engineHost.engine;
  await assert.rejects(containers.create({ ...request(), platform: "linux/s390x" }), {
    code: "notFound",
    message: /does not match the specified platform: wanted linux\/s390x, actual: linux\/amd64/,
  });
  for (const fields of [{ VolumesFrom: ["nosuch"] }, { NetworkMode: "container:nosuch" }, { Links: ["nosuch:x"] }]) {
    await assert.rejects(containers.create(request({ host: fields })), {
      code: "invalid",
      message: /No such container: nosuch/,
    });
  }
  assert.deepEqual(await containers.list({ all: true, size: false, filters: new Map() }), []);
});

test("an update changes what Docker's does, warns about other changes, and accepts unchanged fields", {
  skip: withoutController("pids"),
}, async () => {
  await using host = await testHost();
  const ulimits = [{ Name: "nofile", Soft: 10, Hard: 20 }];
  const { Id } = await host.engine.containers.create(request({ name: "web", host: { Ulimits: ulimits } }));
  const change = (fields: Partial<HostConfig>) => host.engine.containers.update(String(Id), fields);
  assert.deepEqual(await change({ PidsLimit: 5, Ulimits: ulimits }), { Warnings: [] });
  const { Warnings } = await change({ Ulimits: [{ Name: "nofile", Soft: 1, Hard: 1 }], CgroupParent: "/x" });
  assert.match(String(Warnings), /Ulimits discarded.*CgroupParent discarded/);
  await assert.rejects(change({ CpuRealtimePeriod: 1000 }), /changing CpuRealtimePeriod of a container/);
  const { HostConfig: now } = (await host.engine.containers.inspect(String(Id))) as {
    HostConfig: HostConfig;
  };
  assert.deepEqual([now.PidsLimit, now.Ulimits, now.CgroupParent], [5, ulimits, ""]);
});

test("an unknown volume driver matters only to a container with a volume", async () => {
  await using host = await testHost();
  const create = (Binds: string[], Volumes = {}) =>
    host.engine.containers.create(request({ config: { Volumes }, host: { VolumeDriver: "foo", Binds } }));
  await create([`${host.root}:/host`]);
  for (const attempt of [() => create(["named:/v"]), () => create(["/v"]), () => create([], { "/v": {} })]) {
    await assert.rejects(attempt, { status: 400, message: /plugin "foo" not found/ });
  }
});

test("options that have no effect in Docker on Linux are accepted with a warning", async () => {
  await using host = await testHost();
  const options = {
    KernelMemory: 1 << 26,
    CpuCount: 2,
    CpuPercent: 50,
    SecurityOpt: ["label:type:container_runtime_t"],
  };
  const { Warnings } = await host.engine.containers.create(request({ host: options }));
  assert.match(String(Warnings), /KernelMemory discarded.*CpuCount discarded.*CpuPercent discarded.*SELinux/);
});

test("limits whose cgroup controller is missing are discarded with a warning", (t) => {
  const sys = mkdtempSync(join(tmpdir(), "skein-sys-"));
  t.after(() => removeTree(sys));
  mkdirSync(join(sys, "fs/cgroup"), { recursive: true });
  writeFileSync(join(sys, "fs/cgroup/cgroup.controllers"), "cpu io pids\n");
  const asked = { Memory: 1 << 26, MemorySwap: 1 << 27, CpusetCpus: "0", NanoCpus: 1e9, PidsLimit: 9 };
  const { host: left, warnings } = discardUnsupported(host(asked), sys);
  assert.deepEqual([left.Memory, left.MemorySwap, left.CpusetCpus, left.NanoCpus, left.PidsLimit], [0, 0, "", 1e9, 9]);
  assert.deepEqual(
    warnings.map((text) => /support (.*) or the cgroup/.exec(text)?.[1]),
    ["memory limit capabilities", "cpuset"],
  );
});

test("the groups that may ping end with the last one that the user namespace maps", () => {
  assert.deepEqual(["  0  0 4294967295\n", "  0 100000 65536\n", ""].map(pingGroupRange), [
    "0 2147483647",
    "0 65535",
    "0 2147483647",
  ]);
});
