/** Every program of the release runs against glibc 2.34, which Rocky Linux 9 and Amazon Linux 2023 have. */
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { cpSync, existsSync, mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { DebianSuite, outputOf } from "../../packaging/debian-archive.ts";
import { neededGlibc, withoutC23Symbols } from "../../packaging/glibc.ts";
import { madeOnce } from "../support/fixture-cache.ts";
import { builtPackage, root } from "../support/package.ts";

/** conda-forge's copy of AlmaLinux 9's glibc. */
const SYSROOT = "https://conda.anaconda.org/conda-forge/noarch/sysroot_linux-64-2.34-h087de78_3.conda";
const SYSROOT_SHA256 = "08c50c314b331730eeb8f87c39a45e5426a5463e078392ab283e2552d753443e";
/** The base libraries that the release leaves to the host, from Debian 11: they need only glibc 2.31. */
const base = ["dash", "coreutils", "libstdc++6", "libatomic1", "libseccomp2", "libcap2", "libsystemd0"];

const dir = mkdtempSync(join(tmpdir(), "skein-glibc-"));
after(() => rmSync(dir, { recursive: true, force: true }));

function oldSystem(): string {
  const system = join(root, ".cache/glibc-2.34");
  if (existsSync(system)) return system;
  const work = mkdtempSync(`${system}.`);
  outputOf("curl", ["-fsSLo", "sysroot.zip", SYSROOT], work);
  assert.equal(
    createHash("sha256")
      .update(readFileSync(join(work, "sysroot.zip")))
      .digest("hex"),
    SYSROOT_SHA256,
  );
  outputOf("sh", ["-ec", "python3 -m zipfile -e sysroot.zip .; tar -xf pkg-*.tar.zst"], work);
  using debian = new DebianSuite("bullseye", "amd64");
  const tree = join(work, "tree");
  debian.unpack(
    debian.withDependencies(base).filter((name) => name !== "libc6"),
    tree,
  );
  outputOf("cp", ["-aT", join(work, "x86_64-conda-linux-gnu/sysroot/lib64/"), join(tree, "lib64")]);
  for (const from of ["lib", "usr/lib"])
    outputOf("cp", ["-aT", join(tree, from, "x86_64-linux-gnu"), join(tree, "lib64")]);
  renameSync(tree, system);
  rmSync(work, { recursive: true });
  return system;
}

test("the release's programs and libraries resolve every symbol, and run", () => {
  const system = join(dir, "system");
  cpSync(madeOnce(oldSystem), system, { recursive: true, verbatimSymlinks: true });
  for (const name of ["release", "proc", "dev"]) mkdirSync(join(system, name), { recursive: true });
  outputOf("tar", [
    "-C",
    join(system, "release"),
    "--strip-components=5",
    "--wildcards",
    "-xf",
    builtPackage("tar"),
    "*/files/*",
  ]);
  const enter =
    'mount -t proc proc "$0/proc"; mount --rbind /dev "$0/dev"; LD_BIND_NOW=1 exec chroot "$0" /bin/sh -ec "$1"';
  const run = (command: string) => outputOf("unshare", ["--mount", "--net", "sh", "-ec", enter, system, command]);

  assert.match(run("/lib64/libc.so.6"), /release version 2\.34\./);
  const programs = ["containerd", "ctr", "runc", "crun", "etcd", "tini-static", "rsync", "lego", "docker"];
  for (const name of programs) assert.match(run(`/release/programs/${name} --version`), /\d\.\d+\.\d/, name);
  assert.match(run("/release/programs/containerd-shim-runc-v2 -v"), /Version/);
  for (const name of ["compose", "buildx"]) {
    assert.match(run(`/release/programs/cli-plugins/docker-${name} docker-cli-plugin-metadata`), /"Version"/);
  }
  assert.match(run("/release/programs/rsync --version"), /(?<!no )ACLs.*(?<!no )xattrs/s);
  for (const name of ["skein", "skeind"]) assert.match(run(`/release/bin/${name} --version`), /\d\.\d+\.\d/);
  const nftables = `const koffi = require("/release/node_modules/koffi");
    const all = ["gmp.so.10", "jansson.so.4", "mnl.so.0", "nftnl.so.11", "xtables.so.12", "nftables.so.1"]
      .map((name) => koffi.load("/release/programs/lib/nftables/lib" + name));
    const context = all.at(-1).func("void *nft_ctx_new(int)")(0);
    all.at(-1).func("int nft_run_cmd_from_buffer(void *, str)")(context, "add table inet t");
    all.at(-1).func("int nft_run_cmd_from_buffer(void *, str)")(context, "list tables");`;
  assert.match(run(`/release/bin/node -e '${nftables}'`), /table inet t/);
});

test("a program that needs more of a newer glibc than its C23 names is refused", () => {
  using debian = new DebianSuite("trixie", "amd64");
  debian.unpack(["runc", "rsync"], join(dir, "trixie"));
  const [runc, rsync] = ["sbin/runc", "bin/rsync"].map((path) => readFileSync(join(dir, "trixie/usr", path)));
  assert.ok(runc && rsync);
  assert.deepEqual([neededGlibc(runc), neededGlibc(withoutC23Symbols(runc))], ["2.38", "2.34"]);
  assert.throws(() => withoutC23Symbols(rsync), /needs glibc 2\.38 for .*strlcpy/);
});
