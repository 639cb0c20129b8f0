/**
 * Runs `npm install -g` on the package and on a git URL, each with its own prefix, and uses them from another
 * directory.
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import {
  chmodSync,
  chownSync,
  cpSync,
  existsSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { commitOf } from "../../src/base/installation.ts";
import { findProgram } from "../../src/base/process/programs.ts";
import { archiveOf } from "../../src/lab/image/library.ts";
import { imageCache } from "../../src/lab/demo.ts";
import { manual, npmPackage, packageOf, root, version } from "../support/package.ts";

const LAB = "npm";
const SUBNET = "10.63.12.0/24";
const NOBODY = 65_534;
process.env.SKEIN_LAB_OFFLINE = "1";
const dir = mkdtempSync(join(tmpdir(), "skein-npm-"));
const otherDir = join(dir, "elsewhere");
mkdirSync(otherDir);
after(() => rmSync(dir, { recursive: true, force: true }));

function run(command: string, ...args: string[]): string {
  // Drop the variables of the npm process that runs these tests.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("npm_")));
  const { status, stdout, stderr, error } = spawnSync(command, args, { cwd: otherDir, env, encoding: "utf8" });
  assert.equal(status, 0, `${command} ${args.join(" ")}: ${error ?? `${stdout}${stderr}`}`);
  return stdout;
}

/** Returns the installation's bin directory. */
function installed(name: string, what: string): string {
  const prefix = join(dir, name);
  run("npm", "install", "--global", "--prefer-offline", `--prefix=${prefix}`, what);
  return join(prefix, "bin");
}

test("both packages contain the license and the notices of the software in them", () => {
  const tree = join(dir, "unpacked");
  run("dpkg-deb", "--extract", packageOf(version), tree);
  run("tar", "-C", tree, "-xf", npmPackage());
  const bundled = [/^@grpc\/grpc-js \d/m, /^preact \d/m];
  const copied = [
    /^node-linux-\w+ \d/m,
    /^koffi \d/m,
    /^Debian's package etcd-server 3/m,
    /^Debian's package docker-cli /m,
  ];
  for (const [directory, titles] of [
    ["usr/share/doc/skein", [...bundled, ...copied]],
    ["package", bundled],
  ] as const) {
    const read = (name: string) => readFileSync(join(tree, directory, name), "utf8");
    assert.match(read("LICENSE"), /Apache License\s+Version 2\.0/);
    for (const title of titles) assert.match(read("THIRD-PARTY-NOTICES"), title);
  }
});

test("the package runs hosts and their containers", async () => {
  const images = await archiveOf(imageCache, "basic");
  const bin = installed("package", npmPackage());
  assertVersions(bin, commitOf(root) || "unknown");
  const skein = (...args: string[]) => run(join(bin, "skein"), ...args);
  try {
    skein("lab", "up", "--name", LAB, "--subnet", SUBNET, "--hosts", "1", "--managers", "1");
    const inHost = (command: string) => skein("lab", "exec", "--name", LAB, "manager", "--", "sh", "-c", command);
    inHost(`docker load -i ${images}`);
    assert.equal(inHost("docker run --rm skein/box echo works"), "works\n");
    assert.match(inHost("docker swarm init && skein show"), /manager/);
  } finally {
    skein("lab", "down", "--name", LAB);
  }
});

/** The working tree as a repository with two commits, so that uncommitted changes are tested too. */
function repository(): { url: string; first: string } {
  const clone = join(dir, "repository");
  const git = (...args: string[]) =>
    run("git", "-C", clone, "-c", "user.name=test", "-c", "user.email=test@example.org", ...args).trim();
  if (!existsSync(clone)) {
    const listed = run("git", "-C", root, "ls-files", "--cached", "--others", "--exclude-standard").trim().split("\n");
    for (const file of listed.filter((one) => existsSync(join(root, one)))) cpSync(join(root, file), join(clone, file));
    git("init", "-q");
    // An install from git does not know its commit, so the first one's build names itself.
    const path = join(clone, "src/engine/version.ts");
    const source = readFileSync(path, "utf8");
    writeFileSync(path, source.replace('|| "unknown"', '|| "first"'));
    git("add", "-A");
    git("commit", "-qm", "first");
    writeFileSync(path, source);
    git("commit", "-qam", "second");
  }
  return { url: `git+file://${clone}`, first: git("rev-parse", "HEAD^") };
}

function assertVersions(bin: string, commit: string): void {
  const text = `${version} (commit ${commit.slice(0, 7)})\n`;
  assert.equal(run(join(bin, "skein"), "--version"), text);
  assert.equal(run(join(bin, "skeind"), "--version"), `skeind version ${text}`);
}

const needsGit = { skip: existsSync(join(root, ".git")) ? false : "this is not a git checkout" };

test("a git address installs in one step, and `skein start` runs from another folder", needsGit, () => {
  assert.ok(manual.includes("npm install -g git+file:///"));
  const { url } = repository();
  const bin = installed("git", url);
  const skein = (...args: string[]) => run(join(bin, "skein"), ...args);
  try {
    const output = skein("start", "--name", LAB, "--subnet", SUBNET);
    assert.match(output, /all 3 hosts respond on port 8080/);
    assert.match(output, new RegExp(`^  skein lab down --name ${LAB} `, "m"));
    const commit = skein(
      "lab",
      "exec",
      "--name",
      LAB,
      "manager",
      "--",
      "docker",
      "version",
      "-f",
      "{{.Server.GitCommit}}",
    );
    assert.equal(commit.trim(), "unknown");
  } finally {
    skein("lab", "down", "--name", LAB);
  }
  assertVersions(bin, "unknown");
});

test("installing another commit replaces the build; a user who cannot write to it gets their own", needsGit, () => {
  const { url, first } = repository();
  const bin = installed("git", `${url}#${first}`);
  const home = join(dir, "home");
  mkdirSync(home);
  chownSync(home, NOBODY, NOBODY);
  chmodSync(dir, 0o755);
  const asUser = [
    "--reuid",
    `${NOBODY}`,
    "--regid",
    `${NOBODY}`,
    "--clear-groups",
    "env",
    "-i",
    `HOME=${home}`,
    "PATH=/usr/bin:/bin",
  ];
  assert.equal(run("setpriv", ...asUser, join(bin, "skein"), "--version"), `${version} (commit first)\n`);
  assert.ok(existsSync(join(home, ".cache/skein")));
  // Two first runs at the same time, without a home, as systemd starts a service.
  const both = `"$0/skeind" --version & "$0/skein" --version && wait $!`;
  assert.equal(run("env", "-i", "PATH=/usr/bin:/bin", "sh", "-c", both, bin).match(/\(commit /g)?.length, 2);
  assertVersions(bin, "first");
});

test("so does the file that `npm pack` makes of a git address", needsGit, () => {
  const { url } = repository();
  assertVersions(installed("packed", join(otherDir, run("npm", "pack", "--silent", url).trim())), "unknown");
});

test("the client installs and runs with the user's Node.js and the tools that macOS has too", needsGit, () => {
  const tools = join(dir, "tools");
  mkdirSync(tools);
  symlinkSync(process.execPath, join(tools, "node"));
  for (const name of "cat chown cksum cp cut dirname find id ln mkdir readlink rm".split(" "))
    symlinkSync(findProgram(name) ?? assert.fail(name), join(tools, name));
  const bin = installed("portable", repository().url);
  for (const path of globSync(join(bin, "../lib/node_modules/skein/node_modules/{node-linux-*,@koromix}")))
    rmSync(path, { recursive: true });
  const skein = (...args: string[]) => spawnSync(join(bin, "skein"), args, { env: { PATH: tools }, encoding: "utf8" });
  assert.equal(skein("--version").stdout, `${version} (commit unknown)\n`);
  assert.match(skein("hosts", "add", "admin@localhost").stderr, /ssh is not installed/);
});
