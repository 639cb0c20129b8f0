import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { after, test } from "node:test";
import { resolveDeviceRequests } from "../../../../src/engine/containers/config/device-requests.ts";
import { scanCdi } from "../../../../src/runtime/cdi/registry.ts";
import { parseCdiSpec } from "../../../../src/runtime/cdi/spec-file.ts";
import { ociSpec } from "../../../../src/runtime/spec/generate.ts";

const scratch = mkdtempSync(join(tmpdir(), "skein-cdi-"));
after(() => rmSync(scratch, { recursive: true }));

const device = (name: string, containerEdits: object = { env: [`DEVICE_${name}=1`] }) => ({ name, containerEdits });
const specOf = (more: object = {}) => ({ cdiVersion: "1.1.0", kind: "a.com/gpu", devices: [device("x")], ...more });
const parse = (more: object) => parseCdiSpec(JSON.stringify(specOf(more)), "json");
const edited = (edits: object) => ({ devices: [device("x", edits)] });

function scan(files: Record<string, object | string>, root = mkdtempSync(join(scratch, "dirs-"))) {
  for (const [path, content] of Object.entries(files)) {
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), typeof content === "string" ? content : JSON.stringify(specOf(content)));
  }
  return scanCdi([join(root, "etc"), join(root, "absent"), join(root, "run")]);
}

test("a spec must declare the version that its fields need", async () => {
  const cases: [string, string, object][] = [
    ["0.3.0", "0.4.0", edited({ mounts: [{ hostPath: "tmpfs", containerPath: "/a", type: "tmpfs" }] })],
    ["0.4.0", "0.5.0", edited({ deviceNodes: [{ path: "/dev/a", hostPath: "/dev/b" }] })],
    ["0.4.0", "0.5.0", { devices: [device("0")] }],
    ["0.5.0", "0.6.0", { annotations: { a: "b" } }],
    ["0.5.0", "0.6.0", { kind: "a.com/b.c" }],
    ["0.6.0", "0.7.0", { containerEdits: { additionalGIDs: [5] } }],
    ["1.0.0", "1.1.0", edited({ netDevices: [{ hostInterfaceName: "a", name: "b" }] })],
  ];
  for (const [older, needed, more] of cases) {
    await assert.rejects(parse({ ...more, cdiVersion: older }), {
      message: `the spec version must be at least v${needed}`,
    });
    await parse({ ...more, cdiVersion: needed });
  }
});

test("an invalid spec is refused with the place of the mistake", async () => {
  const cases: [object, RegExp][] = [
    [{ cdiVersion: "0.2.0" }, /cdiVersion "0.2.0" is not supported/],
    [{ kind: "gpu" }, /kind: must be VENDOR\/CLASS/],
    [{ devices: [] }, /at least one device/],
    [{ devices: [device("x"), device("x")] }, /x is listed twice/],
    [{ devices: [device("-x")] }, /devices.0.name: not a valid device name/],
    [edited({}), /x has no edits/],
    [edited({ mount: [] }), /containerEdits: Unrecognized key: "mount"/],
    [edited({ env: ["=1"] }), /env.0: must be NAME=VALUE/],
    [edited({ deviceNodes: [{ path: "/dev/a", permissions: "rx" }] }), /permissions: must consist of/],
    [edited({ hooks: [{ hookName: "later", path: "/bin/true" }] }), /hooks.0.hookName/],
    [edited({ hooks: [{ hookName: "poststop", path: "true" }] }), /must be an absolute path/],
    [edited({ hooks: [{ hookName: "poststop", path: "/bin/true", timeout: 0 }] }), /greater than zero/],
  ];
  for (const [more, message] of cases) await assert.rejects(parse(more), message);
});

test("a later directory wins, a conflict within one hides the device, and a broken file spares the others", async () => {
  const root = mkdtempSync(join(scratch, "dirs-"));
  const files = {
    "etc/a.json": { devices: [device("x"), device("y"), device("z")] },
    "etc/b.yaml": { devices: [device("y")] },
    "etc/broken.yaml": "kind: [",
    "etc/ignored.txt": { devices: [device("t")] },
    "run/c.json": { devices: [device("x", { env: ["FROM=run"] })] },
  };
  const { devices, problems } = await scan(files, root);
  assert.deepEqual([...devices.keys()], ["a.com/gpu=x", "a.com/gpu=z"]);
  assert.deepEqual(devices.get("a.com/gpu=x")?.own.env, ["FROM=run"]);
  assert.equal(problems.length, 2);
  assert.match(
    problems.join("\n"),
    /b.yaml: conflicting device a.com\/gpu=y, also defined in \S+a.json\n\S+broken.yaml: /,
  );
  const changed = await scan({ "etc/b.yaml": { devices: [device("other")] } }, root);
  assert.ok(changed.devices.has("a.com/gpu=y") && changed.devices.has("a.com/gpu=other"));
});

test("--gpus prefers NVIDIA, counts each GPU once, and applies a file's common edits once", async () => {
  const nvidia = ["10", "2", "GPU-a", "GPU-b", "all"].map((name) => device(name));
  const registry = await scan({
    "etc/a.json": {},
    "etc/n.json": { kind: "nvidia.com/gpu", devices: nvidia, containerEdits: { env: ["COMMON=1"] } },
  });
  const env = (request: object) =>
    resolveDeviceRequests(
      [{ Driver: "", Count: 0, DeviceIDs: [], Capabilities: [["gpu"]], Options: {}, ...request }],
      registry,
    )
      .flatMap((edits) => edits.env)
      .join(" ");
  assert.equal(env({ Count: -1 }), "COMMON=1 DEVICE_all=1");
  assert.equal(env({ Count: 2, Driver: "nvidia" }), "COMMON=1 DEVICE_2=1 DEVICE_10=1");
  assert.equal(env({ DeviceIDs: ["GPU-b", "a.com/gpu=x"] }), "COMMON=1 DEVICE_GPU-b=1 DEVICE_x=1");
  assert.throws(() => env({ Count: 3 }), /3 GPUs were requested, but nvidia.com\/gpu has 2/);
  assert.throws(() => env({ Count: 1, DeviceIDs: ["2"] }), /cannot set both/);
  assert.throws(() => env({ Count: 1, Driver: "amd" }), /could not select device driver "amd"/);
  assert.throws(() => env({ Count: 1, Capabilities: [["tpu"]] }), /with capabilities: \[\[tpu\]\]$/);
  assert.throws(() => env({ Count: 1, Driver: "cdi" }), /unexpected count/);
});

test("edits replace the container's own, and what cannot be applied is refused by name", async () => {
  const apply = async (edits: object) => {
    const cdiEdits = (await parse(edited(edits))).devices.map(({ containerEdits }) => containerEdits);
    const mounts = [{ type: "bind" as const, source: "/mine", target: "/opt/lib/a", readonly: false, options: [] }];
    const base = {
      id: "c",
      imageId: "i",
      hostname: "h",
      args: ["sh"],
      cwd: "",
      user: "",
      tty: false,
      openStdin: false,
    };
    const facts = { user: { uid: 0, gid: 0 }, cgroupsPath: "/c", cgroup2: true, initBinary: undefined };
    return ociSpec({ ...base, labels: {}, env: ["A=mine"], mounts, cdiEdits }, facts);
  };
  const spec = await apply({
    env: ["A=cdi"],
    mounts: [{ hostPath: "/lib", containerPath: "/opt/lib" }],
    deviceNodes: [{ path: "/dev/a", hostPath: "/dev/null", permissions: "none" }],
  });
  assert.deepEqual(
    spec.process.env.filter((entry) => entry.startsWith("A=")),
    ["A=cdi"],
  );
  assert.deepEqual(
    spec.mounts.map(({ destination }) => destination).filter((path) => path.startsWith("/opt")),
    ["/opt/lib", "/opt/lib/a"],
  );
  assert.deepEqual(spec.linux.devices, [
    { path: "/dev/a", fileMode: 0o666, uid: 0, gid: 0, type: "c", major: 1, minor: 3 },
  ]);
  assert.deepEqual(spec.linux.resources.devices, (await apply({ env: ["B=1"] })).linux.resources.devices);
  await assert.rejects(apply({ deviceNodes: [{ path: "/dev/absent-gpu" }] }), /\/dev\/absent-gpu: no such file/);
  await assert.rejects(apply({ deviceNodes: [{ path: "/dev/null", type: "b" }] }), /its type is c, not b/);
  await assert.rejects(apply({ intelRdt: { closID: "a" } }), /does not support intelRdt/);
});
