/** Managed plugins move between the engines' directories, and return from any point; what cannot move is reported. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { unknownEntries } from "../../../../src/takeover/host/docker-root.ts";
import {
  forgetPluginVolumes,
  movablePlugins,
  PluginMove,
  writePluginVolumes,
} from "../../../../src/takeover/host/plugins.ts";
import { straysOf } from "../../../../src/takeover/host/volumes.ts";
import { engineInfo, inspectedContainer, inspectedVolume } from "../../../../src/takeover/inventory.ts";
import { pluginFindings } from "../../../../src/takeover/plugin-findings.ts";

const [DISK, LOKI, CSI] = ["a".repeat(64), "b".repeat(64), "c".repeat(64)];
const info = engineInfo({ Driver: "overlay2" }, "");
const volume = (Name: string, Driver: string) => inspectedVolume({ Name, Driver }, "");

function hostWithPlugins(t: TestContext) {
  const dir = mkdtempSync(join(tmpdir(), "skein-takeover-"));
  t.after(() => rmSync(dir, { recursive: true }));
  const sh = (script: string, ...args: string[]) =>
    execFileSync("sh", ["-ec", script, "sh", ...args], { cwd: dir, encoding: "utf8" });
  for (const [id, name, type] of [
    [DISK, "disk", "volumedriver"],
    [LOKI, "loki", "logdriver"],
    [CSI, "csi", "csinode"],
  ]) {
    const Config = { Interface: { Socket: "s.sock", Types: [`docker.${type}/1.0`] } };
    const record = { plugin: { Id: id, Name: `${name}:latest`, Config }, Config: "sha256:11", Blobsums: ["sha256:22"] };
    sh(
      `mkdir -p d/plugins/${id}/propagated-mount; printf %s "$1" >d/plugins/${id}/config.json`,
      JSON.stringify(record),
    );
  }
  sh(`mkdir -p s d/plugins/storage/blobs/sha256; cd d/plugins; touch storage/blobs/sha256/11 storage/blobs/sha256/22
      touch sshfs-state.json ${DISK}/propagated-mount/data`);
  return {
    sh,
    docker: { name: "Docker", root: join(dir, "d") } as const,
    skein: { name: "Skein", root: join(dir, "s") } as const,
    files: (root: string) => sh(`mkdir -p ${root}/plugins; cd ${root}/plugins; find . -type f | sort`),
  };
}

test("a volume plugin moves with its files and its package, and returns from any point", (t) => {
  const { sh, docker, skein, files } = hostWithPlugins(t);
  const before = files("d");
  const plugins = new PluginMove(docker, skein, "stamp");
  assert.deepEqual(movablePlugins(docker), [DISK]);
  const incoming = "s/takeover/stamp/plugins.incoming";
  const interruptions = [
    () => {},
    () => plugins.move([DISK]),
    // Across file systems: during the copy, and after the original has been set aside.
    () => sh(`mkdir -p ${incoming}/${DISK}; touch ${incoming}/${DISK}/partial`),
    () => sh(`mkdir -p ${incoming}; mv d/plugins/${DISK} ${incoming}`),
  ];
  for (const interrupt of interruptions) {
    interrupt();
    for (const _repeated of [1, 2]) plugins.undo([DISK]);
    assert.deepEqual([files("d"), files("s")], [before, ""]);
  }
  for (const _repeated of [1, 2]) plugins.move([DISK]);
  const moved = ["blobs/11", "blobs/22", "config.json", "propagated-mount/data"];
  assert.equal(files("s"), moved.map((path) => `./${DISK}/${path}\n`).join(""));
  sh("rm -r d/plugins/storage");
  new PluginMove(skein, docker, "later").move([DISK]);
  assert.deepEqual([files("d"), files("s")], [before, ""]);
});

test("other plugins and files stay, and a volume that would be lost is an obstacle", (t) => {
  const { docker, skein } = hostWithPlugins(t);
  assert.deepEqual(
    unknownEntries(docker.root, info).sort(),
    [LOKI, CSI, "sshfs-state.json"].map((name) => `plugins/${name}`),
  );
  const findings = pluginFindings(docker, skein, {
    info,
    containers: [inspectedContainer({ Name: "/web", Mounts: [{ Type: "volume", Name: "unlisted" }] }, "")],
    tasks: [],
    others: [],
    networks: [],
    volumes: [volume("a", "disk:latest"), volume("b", "csi"), volume("c", "legacy")],
    volumeWarnings: ["list down: connection refused"],
  });
  assert.deepEqual(findings.map(({ verdict, object }) => `${verdict} ${object}`).sort(), [
    "confirm container web",
    "confirm volumes",
    "refuse plugin csi:latest",
    "warn plugin loki:latest",
  ]);
});

test("the records of plugins' volumes are not the user's files, and only they are removed", (t) => {
  const { sh, skein } = hostWithPlugins(t);
  writePluginVolumes(skein, [volume("data", "disk:latest"), volume("server/share", "legacy")]);
  sh("mkdir s/volumes/notes; echo {} >s/volumes/notes/volume.json");
  assert.deepEqual(straysOf(skein), ["notes"]);
  forgetPluginVolumes(skein);
  assert.equal(sh("ls s/volumes"), "notes\n");
});

test("an enabled plugin that could not be enabled again is refused; an empty mount source is no obstacle", (t) => {
  const { sh, docker, skein } = hostWithPlugins(t);
  const problems = (Source: string | null, { Enabled = true, Path = "/dev/null" } = {}) => {
    const Mounts = [{ Name: "sshkey", Source, Destination: "/root/.ssh", Type: "bind" }];
    const Config = { Interface: { Socket: "s.sock", Types: ["docker.volumedriver/1.0"] }, Mounts };
    const plugin = { Id: DISK, Name: "disk:latest", Enabled, Config, Settings: { Devices: [{ Path }] } };
    sh(`printf %s "$1" >d/plugins/${DISK}/config.json`, JSON.stringify({ plugin }));
    return pluginFindings(docker, skein, { info, containers: [], tasks: [], others: [], networks: [], volumes: [] })
      .flatMap(({ verdict, problem }) => (verdict === "refuse" ? problem : []))
      .join();
  };
  for (const source of ["", "/etc", "/var/lib/docker/plugins/"]) assert.equal(problems(source), "");
  assert.match(problems(null), /mount sshkey is not specified/);
  assert.match(problems("/no/such/keys"), /does not exist: \/no\/such\/keys/);
  assert.match(problems("", { Path: "/dev/no-such" }), /would not start again: .*\/dev\/no-such/);
  assert.equal(problems(null, { Enabled: false }), "");
  assert.equal(sh("ls s"), "");
});
