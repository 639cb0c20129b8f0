/** Archives and copies that are made on descriptors equal those of GNU tar and cp, and no lease blocks the daemon. */
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Writable } from "node:stream";
import { buffer } from "node:stream/consumers";
import { after, type TestContext, test } from "node:test";
import { removeTree } from "../../../src/base/storage/remove-tree.ts";
import { ContextCopy } from "../../../src/builder/buildkit/sync/context-copy.ts";
import { followDns, writeEtc } from "../../../src/engine/containers/network/etc-files.ts";
import { packTree } from "../../../src/engine/files/pack-tree.ts";
import { populateIfEmpty } from "../../../src/engine/files/populate.ts";
import { archiveStream } from "../../../src/engine/files/tar.ts";
import { bindMount, unmount } from "../../../src/kernel/mounts/mount.ts";
import { changesOf } from "../../../src/runtime/container-diff.ts";
import { extendedAttribute, setExtendedAttribute } from "../../../src/runtime/libc.ts";
import { HeldFile } from "../../../src/runtime/paths/held-file.ts";
import { rawOf } from "../../../src/runtime/paths/byte-paths.ts";

const scratch = fs.mkdtempSync(join(tmpdir(), "skein-copies-"));
after(() => removeTree(scratch));
const shell = (cwd: string, script: string) => execFileSync("sh", ["-ec", script], { cwd, encoding: "latin1" });

function makeTree(script = ""): string {
  const root = fs.mkdtempSync(join(scratch, "tree-"));
  if (script) shell(root, script);
  return root;
}

function setAttribute(path: string, name: string, value: Buffer): void {
  const fd = fs.openSync(path, "r");
  setExtendedAttribute(fd, name, value);
  fs.closeSync(fd);
}

async function archive(root: string): Promise<Buffer> {
  using directory = HeldFile.trusted(root);
  return await buffer(archiveStream((out) => packTree(directory, out)));
}

const everyKind = `long=$(printf '%0200d\\377' 0); mkdir dir "$long"; echo text > dir/file; seq 200000 > "$long/big"
  ln "$long/big" hard; ln -s "$long/big" soft; mkfifo pipe; mknod device c 300 70000; touch -d 1960-01-01 old
  chown 3000000:4000000 hard; chmod 4751 hard`;
const listing = (root: string, time: string) =>
  shell(root, `find . -mindepth 1 -printf '%p %M %n %U:%G ${time} %l\\n' | sort; cksum hard; stat -c %t:%T device`);

test("GNU tar restores every kind of file from an archive", async () => {
  const root = makeTree(everyKind);
  // The lengths of these records cross a power of ten.
  const values = Array.from({ length: 12 }, (_, index) => Buffer.alloc(68 + index, 0xff));
  for (const value of values) setAttribute(join(root, "dir"), `user.${value.length}`, value);
  const copy = makeTree();
  execFileSync("tar", ["-xp", "--xattrs", "-C", copy], { input: await archive(root), stdio: "pipe" });
  assert.equal(listing(copy, "%Ts"), listing(root, "%Ts"));
  for (const value of values)
    assert.equal(extendedAttribute(join(copy, "dir"), `user.${value.length}`), value.toString("latin1"));
});

test("an archive survives files that shrink or vanish, and closes them when its reader leaves", async () => {
  const root = makeTree("truncate -s 4M a b");
  using directory = HeldFile.trusted(root);
  const descriptors = fs.readdirSync("/proc/self/fd").length;
  await assert.rejects(
    packTree(directory, new Writable({ write: (_data, _encoding, done) => done(new Error("left")) })),
    /left/,
  );
  assert.equal(fs.readdirSync("/proc/self/fd").length, descriptors);
  const parts: Buffer[] = [];
  const changing = new Writable({
    write(part, _encoding, done) {
      if (parts.push(part) === 1) shell(root, "truncate -s 0 a b; rm a b");
      done();
    },
  });
  await packTree(directory, changing);
  assert.match(String(execFileSync("tar", ["-t"], { input: Buffer.concat(parts) })), /^\.\/\n[ab]\n$/);
});

test("copy-up into a mounted volume keeps ACLs, attributes and times in nanoseconds", async (t) => {
  const image = makeTree(everyKind);
  // user::rwx, user:7:r--, group::r-x, mask::r-x, other::---
  const acl = Buffer.from(
    "0200000001000700ffffffff020004000700000004000500ffffffff10000500ffffffff20000000ffffffff",
    "hex",
  );
  const attributes = [
    [".", "system.posix_acl_default"],
    ["dir", "system.posix_acl_default"],
    ["hard", "system.posix_acl_access"],
    ["dir/file", "trusted.mark"],
  ] as const;
  for (const [path, name] of attributes) setAttribute(join(image, path), name, acl);
  const volume = makeTree();
  bindMount(makeTree(), volume);
  t.after(() => unmount(volume));
  await populateIfEmpty(volume, image);
  assert.equal(listing(volume, "%T@"), listing(image, "%T@"));
  for (const [path, name] of attributes)
    assert.equal(extendedAttribute(join(volume, path), name), acl.toString("latin1"));
  assert.equal(extendedAttribute(join(volume, "dir/file"), "system.posix_acl_access"), undefined);
});

/** Takes a write lease, which needs no capability. `onBreak` is the Perl handler for the request to give it up. */
async function holdLease(t: TestContext, path: string, onBreak: string): Promise<void> {
  const script = `$| = 1; $SIG{IO} = ${onBreak}; open F, "+<", shift; fcntl(F, 1024, 1) or die; print 1; <STDIN>`;
  const holder = spawn("perl", ["-e", script, path]);
  t.after(() => holder.kill());
  await once(holder.stdout, "data");
}

test("the daemon does not wait for a container's lease on its /etc files", async (t) => {
  const root = makeTree("printf old > resolv.conf");
  const path = join(root, "resolv.conf");
  await holdLease(t, path, "'IGNORE'");
  const container = { record: { config: { Hostname: "name" }, hostConfig: { Links: [] }, networks: {} } };
  const registry = { byId: () => container, dir: () => root };
  const context = { registry, network: { files: () => ({ hosts: "", resolvConf: "restarted" }) } };
  const leased = fs.statSync(path);
  followDns(context as never, { containerId: "", from: "old", to: "updated" });
  assert.equal(fs.statSync(path).size, leased.size);
  writeEtc(context as never, container as never);
  assert.notEqual(fs.statSync(path).ino, leased.ino);
  assert.equal(fs.readFileSync(path, "utf8"), "restarted");
});

test("an archive includes a file once its lease is given up", async (t) => {
  const root = makeTree("echo content > file");
  await holdLease(t, join(root, "file"), "sub { exit }");
  assert.ok((await archive(root)).includes("content"));
});

test("a tree of very long paths is refused by diff and by archives", async () => {
  const root = makeTree(`perl -e 'for (1..800) { mkdir "a" x 255; chdir "a" x 255 }'`);
  await assert.rejects(changesOf([root]), /very long paths/);
  await assert.rejects(archive(root), /a path is longer/);
});

test("a hard link in a build context cannot name a file outside it", () => {
  const root = makeTree("echo canary > canary");
  const mirror = new ContextCopy(root, () => {});
  const metadata = { mode: 0o644, size: 0, modified: 0n, device: { major: 0, minor: 0 }, attributes: {} };
  mirror.onStat({ ...metadata, kind: "file", path: rawOf("file"), link: rawOf("../canary") }, 0);
  assert.throws(() => mirror.finish(), /not in the context/);
  assert.deepEqual(fs.readdirSync(mirror.files), []);
});
