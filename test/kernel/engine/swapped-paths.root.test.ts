/** A container replaces an entry with a symlink between root's check and its use. A canary lies outside the tree. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import fs from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import { after, test } from "node:test";
import { pack } from "tar-stream";

/** Runs before and after each of these calls. The modules under test are imported once the calls are wrapped. */
let betweenCalls = () => {};
for (const name of ["openSync", "lstatSync", "readlinkSync", "mkdirSync", "renameSync", "linkSync", "open"] as const) {
  const wrapped = new Proxy(fs[name], {
    apply(call, receiver, args) {
      betweenCalls();
      try {
        return Reflect.apply(call, receiver, args);
      } finally {
        betweenCalls();
      }
    },
  });
  Object.assign(fs, { [name]: wrapped });
}
syncBuiltinESMExports();
const { removeTree } = await import("../../../src/base/storage/remove-tree.ts");
const { recordStubs } = await import("../../../src/builder/run/mountpoint-stubs.ts");
const { mountInRoot } = await import("../../../src/engine/containers/files/files.ts");
const { extract } = await import("../../../src/engine/files/extract.ts");
const { hasFile } = await import("../../../src/engine/files/find-file.ts");
const { populateIfEmpty } = await import("../../../src/engine/files/populate.ts");
const { runInRootfs } = await import("../../../src/engine/files/rootfs-ops.ts");
const { archiveStream } = await import("../../../src/engine/files/tar.ts");
const { bindMount, mountPointsIn, unmount } = await import("../../../src/kernel/mounts/mount.ts");
const { sandboxedCommand } = await import("../../../src/kernel/process/sandboxed-command.ts");
const { changesOf } = await import("../../../src/runtime/container-diff.ts");
const { layerTar } = await import("../../../src/runtime/images/layer-tar.ts");
const { extendedAttribute, setExtendedAttribute } = await import("../../../src/runtime/libc.ts");
const { readInLayers } = await import("../../../src/runtime/rootfs.ts");
const { beginCopy } = await import("../../../src/takeover/host/files.ts");
const { linkTree } = await import("../../../src/takeover/host/link-tree.ts");

const scratch = fs.mkdtempSync(join(tmpdir(), "skein-swap-"));
after(() => removeTree(scratch));

function makeTree(files: Record<string, string> = {}): string {
  const root = fs.mkdtempSync(join(scratch, "tree-"));
  for (const [path, text] of Object.entries(files)) {
    fs.mkdirSync(join(root, path, ".."), { recursive: true });
    fs.writeFileSync(join(root, path), text);
  }
  return root;
}

const outside = makeTree({ file: "canary", canary: "canary", "sub/file": "canary" });
const describeOutside = () =>
  [".", ...fs.readdirSync(outside, { recursive: true })].map((name) => {
    const { mode, nlink, ctimeMs } = fs.lstatSync(`${outside}/${name}`);
    return { name, mode, nlink, ctimeMs };
  });

function replaceWithLink(path: string, target = outside): void {
  if (fs.existsSync(path)) fs.renameSync(path, `${path}.moved`);
  fs.symlinkSync(target, path);
}

/** Repeats `operation`, with the swap at each of its file calls in turn. It may fail, but must not touch the canary. */
async function swapAtEveryCall(
  operation: (root: string) => unknown,
  swap = (root: string) => replaceWithLink(join(root, "dir")),
  files: Record<string, string> = { "dir/file": "own", "dir/sub/file": "own" },
): Promise<void> {
  const before = describeOutside();
  for (let moment = 1; ; moment++) {
    const root = makeTree(files);
    let calls = 0;
    betweenCalls = () => {
      if (++calls === moment) swap(root);
    };
    const [result] = await Promise.allSettled([(async () => operation(root))()]);
    betweenCalls = () => {};
    for (const mountPoint of mountPointsIn(root)) unmount(mountPoint);
    assert.deepEqual(describeOutside(), before, `swapped at call ${moment}`);
    if (result.status === "fulfilled") assert.doesNotMatch(JSON.stringify(result), /canary/);
    if (calls >= moment) continue;
    if (result.status === "rejected") throw result.reason;
    assert.ok(moment > 2, "the calls are intercepted");
    return;
  }
}

test("docker cp stays in the container while it swaps directories (CVE-2018-15664, CVE-2021-41089)", async () => {
  const tar = pack();
  tar.entry({ name: "dir", type: "directory", mode: 0o777 });
  tar.entry({ name: "dir/new/file" }, "written");
  tar.entry({ name: "dir/pipe", type: "fifo", mode: 0o777 });
  tar.entry({ name: "linked", type: "link", linkname: "dir/file" });
  tar.finalize();
  const archive = await buffer(tar);
  const upload = (root: string) => extract(root, "/", Readable.from([archive]));
  await swapAtEveryCall(upload);
  await swapAtEveryCall(upload, (root) => replaceWithLink(join(root, "dir/pipe")));
  const job = { kind: "pack", dir: "/dir", name: "sub", follow: true, shown: "" } as const;
  await swapAtEveryCall(async (root) =>
    String(await buffer(archiveStream(async (output) => void (await runInRootfs(root, job, { output }))))),
  );
});

test("an archive of a whole tree, as for export, follows no entry that is swapped during the walk", async () => {
  const job = { kind: "pack", dir: "/", name: "/", follow: false, shown: "" } as const;
  const download = async (root: string) =>
    String(await buffer(archiveStream(async (output) => void (await runInRootfs(root, job, { output })))));
  await swapAtEveryCall(download);
  await swapAtEveryCall(download, (root) => replaceWithLink(join(root, "dir/file"), join(outside, "file")));
});

test("the mount points of docker cp are neither created nor mounted on the host (CVE-2026-41568, CVE-2026-42306)", async () => {
  const source = join(makeTree({ file: "source" }), "file");
  const mount = (root: string) => {
    using places = new DisposableStack();
    mountInRoot(root, { target: "/dir/point", rw: true }, source, places);
    return mountPointsIn(outside);
  };
  await swapAtEveryCall(mount);
  for (const name of ["new", "canary"]) {
    await swapAtEveryCall(mount, (root) => {
      // A mount point cannot be renamed.
      if (mountPointsIn(root).length === 0) replaceWithLink(join(root, "dir/point"), join(outside, name));
    });
  }
});

test("copy-up stays in a volume whose staging directory another container replaces", async () => {
  const image = makeTree({ "sub/new": "image" });
  const populate = (volume: string) => populateIfEmpty(volume, image, "", true);
  const swap = (volume: string) => {
    for (const name of fs.readdirSync(volume)) replaceWithLink(join(volume, name));
  };
  await swapAtEveryCall(populate, swap, {});
  await swapAtEveryCall(populate, swap, { ".skein-new-whole/file": "planted" });
  const populateMounted = (volume: string) => {
    bindMount(volume, volume);
    return populateIfEmpty(volume, image);
  };
  await swapAtEveryCall(populateMounted, swap, {});
});

test("account files, docker diff and other walks of a running container's files stay inside them", async () => {
  await swapAtEveryCall((root) => readInLayers([root], "/dir/sub/file"));
  await swapAtEveryCall((root) => changesOf([root]));
  await swapAtEveryCall((root) => linkTree(root, makeTree()));
  await swapAtEveryCall(async (root) => {
    const seen: string[] = [];
    await hasFile(root, (path) => seen.push(path) === 0);
    return seen;
  });
});

test("a commit does not archive the host's files through a directory that was replaced after its listing", async () => {
  const root = makeTree({ "dir/file": "own" });
  const archive = (isLive: boolean) => buffer(layerTar(root, { written: ["dir", "dir/file"], deleted: [] }, isLive));
  assert.deepEqual(await archive(true), await archive(false));
  replaceWithLink(join(root, "dir"));
  await assert.rejects(archive(true), /dir\/file.*No such file/);
});

test("the takeover's copies of trees in use are exact, and their sandbox hides the host's files", async () => {
  const root = makeTree({ "dir/file": "own" });
  const shell = (cwd: string, script: string) => execFileSync("sh", ["-ec", script], { cwd, encoding: "utf8" });
  shell(root, `mkfifo pipe; mknod null c 1 3; ln -s ${outside} link; chown -R 7:8 dir; chmod 2555 dir; chmod 751 .`);
  const directory = fs.openSync(join(root, "dir"), "r");
  setExtendedAttribute(directory, "trusted.mark", Buffer.from("y"));
  fs.closeSync(directory);
  const copied = makeTree();
  beginCopy(root, copied);
  const linked = makeTree();
  await linkTree(root, linked);
  const listing = "find . -printf '%p %M %U:%G %Ts %l\\n' | sort; cat dir/file";
  for (const copy of [copied, linked]) {
    assert.equal(shell(copy, listing), shell(root, listing));
    assert.equal(extendedAttribute(join(copy, "dir"), "trusted.mark"), "y");
  }
  const [program, ...args] = sandboxedCommand(["cp", "link/file", "/target"], root, copied);
  assert.throws(() => execFileSync(program, args, { stdio: "pipe" }), /link\/file.*No such file/);
});

test("removing a build step's mount points removes nothing of the host (CVE-2024-23652)", async () => {
  const host = makeTree({ stub: "" });
  fs.mkdirSync(join(host, "sub"));
  const upper = makeTree();
  const lower = [makeTree({ "dir/sub/file": "image" })];
  const removeStubs = await recordStubs({ key: "", parent: "", upper, lower }, new AbortController().signal, [
    "/dir/sub/stub",
    "/dir/stub",
    "/new/stub",
  ]);
  fs.mkdirSync(join(upper, "new/stub"), { recursive: true });
  fs.symlinkSync(host, join(upper, "dir"));
  await removeStubs();
  assert.deepEqual(fs.readdirSync(host).sort(), ["stub", "sub"]);
  assert.deepEqual(fs.readdirSync(upper), ["dir"]);
});
