/**
 * A data root and a run directory belong to one engine. A second engine is refused, with the owner's name, and changes
 * nothing.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readdirSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { claim } from "../../../src/daemon/directory-locks.ts";
import { containerdConfigPath, runtimeDirectories } from "../../../src/daemon/previous-runtime.ts";
import { containerdConfig, containerdPaths } from "../../../src/runtime/containerd/config.ts";

function places() {
  const dir = mkdtempSync(join(tmpdir(), "skein-claim-"));
  const make = (name: string) => {
    mkdirSync(join(dir, name));
    return join(dir, name);
  };
  const [dataRoot, runDir, other] = [make("data"), make("run"), make("other")];
  return { dir, dataRoot, runDir, other, [Symbol.dispose]: () => rmSync(dir, { recursive: true }) };
}

test("a data root and a run directory are locked, whichever path leads to them", () => {
  using at = places();
  const { dataRoot, runDir, other } = at;
  const link = join(at.dir, "link");
  symlinkSync(dataRoot, link);
  {
    using _first = claim({ dataRoot, runDir });
    for (const root of [dataRoot, link, `${at.dir}/other/../data`]) {
      assert.throws(
        () => claim({ dataRoot: root, runDir: other }),
        new RegExp(`data root .* is in use by another skeind \\(pid ${process.pid}, .*--run-dir ${runDir}\\)`),
      );
    }
    assert.throws(() => claim({ dataRoot: other, runDir }), /run directory .* is in use by another skeind/);
    assert.deepEqual(readdirSync(other), ["skeind.lock"]);
  }
  using _next = claim({ dataRoot, runDir: other });
});

test("a lock dies with its process, and its children do not inherit it", async () => {
  using at = places();
  const script = `
    import { spawn } from "node:child_process";
    import { claim } from ${JSON.stringify(new URL("../../../src/daemon/directory-locks.ts", import.meta.url).href)};
    globalThis.held = claim(${JSON.stringify({ dataRoot: at.dataRoot, runDir: at.runDir })});
    const child = spawn("sleep", ["60"], { detached: true, stdio: "ignore" });
    console.log(child.pid);
    setInterval(() => {}, 1000);`;
  const holder = spawn(process.execPath, ["--input-type=module", "-e", script], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  const [pid] = await once(holder.stdout, "data");
  try {
    assert.throws(() => claim(at), new RegExp(`in use by another skeind \\(pid ${holder.pid},`));
    holder.kill("SIGKILL");
    await once(holder, "exit");
    using _next = claim(at);
  } finally {
    process.kill(Number(pid));
  }
});

test("processes that outlived a daemon can only be adopted with the same directories", async () => {
  using at = places();
  const { dataRoot, runDir, other } = at;
  const paths = containerdPaths(runtimeDirectories({ dataRoot, runDir }));
  for (const dir of [paths.root, `${runDir}/containerd/containerd`]) mkdirSync(dir, { recursive: true });
  writeFileSync(paths.config, containerdConfig(paths));
  const args = ["-e", "setInterval(() => {}, 1000); console.log(1)", "--", "--config", paths.config];
  const survivor = spawn(process.execPath, args, { argv0: "containerd", stdio: ["ignore", "pipe", "inherit"] });
  await once(survivor.stdout, "data");
  try {
    const conflictError = new RegExp(`--data-root ${dataRoot} .*--run-dir ${runDir} \\(pid ${survivor.pid}\\)`);
    assert.throws(() => claim({ dataRoot, runDir: other }), conflictError);
    assert.throws(() => claim({ dataRoot: other, runDir }), conflictError);
    claim({ dataRoot, runDir })[Symbol.dispose]();
  } finally {
    survivor.kill();
    await once(survivor, "exit");
  }
  claim({ dataRoot, runDir: other })[Symbol.dispose]();
});

test("containerd and its shims are recognized by their command lines", () => {
  const shim = "/usr/bin/containerd-shim-runc-v2 -namespace skein -id x -address /run/a/containerd.sock".split(" ");
  assert.equal(containerdConfigPath(shim), "/run/a/config.toml");
  assert.equal(containerdConfigPath(["containerd", "--config", "/run/a/config.toml"]), "/run/a/config.toml");
  assert.equal(containerdConfigPath(["containerd"]), undefined);
  assert.equal(containerdConfigPath(["grep", "--config", "/x"]), undefined);
});
