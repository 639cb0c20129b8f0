/** ADD of repositories and files, against a local test server. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { contextFiles, ignoredIn } from "../../../../src/builder/context.ts";
import { gitOf } from "../../../../src/builder/plan/git-url.ts";
import { fetchRemote } from "../../../../src/builder/run/fetch.ts";
import { useProxies } from "../../../../src/base/http/agents.ts";
import { noProxies } from "../../../../src/base/http/proxy.ts";
import { removeTree } from "../../../../src/base/storage/remove-tree.ts";

const root = mkdtempSync(join(tmpdir(), "skein-fetch-"));
const server = createServer((request, response) => {
  const path = join(root, "served", new URL(request.url ?? "/", "http://x").pathname);
  if (!existsSync(path)) response.writeHead(404).end();
  else response.end(readFileSync(path));
});
let url = "";
let first = "";
let made = 0;

const job = {
  request: { client: {} },
  host: { paths: { run: root } },
  signal: new AbortController().signal,
  directory() {
    const dir = join(root, `work-${made++}`);
    mkdirSync(dir);
    return dir;
  },
};
const plain = { checksum: "", keepGitDir: false };

before(async () => {
  const work = join(root, "repository");
  const git = (...args: string[]) =>
    execFileSync("git", ["-C", work, "-c", "user.name=a", "-c", "user.email=a@b", ...args], { stdio: "pipe" });
  mkdirSync(join(work, "sub"), { recursive: true });
  execFileSync("git", ["init", "--quiet", "--initial-branch=main", work]);
  writeFileSync(join(work, "file"), "first");
  git("add", ".");
  git("commit", "--quiet", "-m", "one");
  git("tag", "v1");
  git("tag", "20240101");
  first = String(git("rev-parse", "HEAD")).trim();
  writeFileSync(join(work, "file"), "second");
  writeFileSync(join(work, "sub/below"), "below");
  const oddDirectory = Buffer.from(`${work}/\xff`, "latin1");
  mkdirSync(oddDirectory);
  writeFileSync(Buffer.concat([oddDirectory, Buffer.from("/data")]), "own");
  symlinkSync(oddDirectory.subarray(-1), join(work, "odd"));
  // The first name is what that directory's name decodes to.
  for (const name of ["\ufffd", "host"]) symlinkSync(join(root, "served"), join(work, name));
  // git would run this command if it used the file as the user's configuration.
  writeFileSync(join(work, ".gitconfig"), `[core]\n\tfsmonitor = "touch ${join(root, "run")}; false"\n`);
  git("add", ".");
  git("commit", "--quiet", "-m", "two");
  execFileSync("git", ["clone", "--quiet", "--bare", work, join(root, "served/repository.git")], { stdio: "pipe" });
  execFileSync("git", ["-C", join(root, "served/repository.git"), "update-server-info"]);
  writeFileSync(join(root, "served/data"), "content");
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
});
after(() => {
  server.close();
  server.closeAllConnections();
  removeTree(root);
});

test("a repository is fetched by HEAD, tag or subdirectory, and its files cannot configure git (CVE-2019-13139)", async () => {
  const at = async (fragment: string, options = plain) =>
    (await fetchRemote(job, `${url}/repository.git${fragment}`, options)).tree;
  assert.equal((await at(""))?.read("file", 100)?.toString(), "second");
  assert.equal(existsSync(join(root, "run")), false);
  for (const ref of ["v1", "20240101", first, first.slice(0, 8)])
    assert.equal((await at(`#${ref}`))?.read("file", 100)?.toString(), "first", ref);
  assert.equal((await at("#main:sub"))?.read("below", 100)?.toString(), "below");
  assert.equal((await at(""))?.read(".git/HEAD", 100), undefined);
  assert.ok((await at("", { ...plain, keepGitDir: true }))?.read(".git/HEAD", 100));
  await assert.rejects(at("#nosuch"), /failed to fetch/);
  await assert.rejects(at("#main:nosuch"), /subdir nosuch not found/);
  await assert.rejects(at("", { ...plain, checksum: "123456" }), /expected checksum to match 123456/);
  assert.throws(() => gitOf(`${url}/repository.git#--upload-pack=x`), /invalid git ref/);
});

test("a subdirectory stays in its repository (CVE-2026-33748)", async () => {
  const checkOut = (subdir: string) => fetchRemote(job, `${url}/repository.git#main:${subdir}`, plain);
  assert.equal((await checkOut("odd")).tree?.read("data", 100)?.toString(), "own");
  assert.equal((await checkOut("sub/..")).tree?.read("file", 100)?.toString(), "second");
  for (const subdir of ["host", "../served"]) await assert.rejects(checkOut(subdir), /subdir/);
});

test("a file must match its checksum", async () => {
  const { digest } = await fetchRemote(job, `${url}/data`, plain);
  const [, sum = ""] = digest.split(/^data:/);
  assert.match(sum, /^sha256:[0-9a-f]{64}$/);
  await fetchRemote(job, `${url}/data`, { ...plain, checksum: sum });
  await assert.rejects(fetchRemote(job, `${url}/data`, { ...plain, checksum: "sha256:00" }), /digest mismatch/);
  await assert.rejects(fetchRemote(job, `${url}/none`, plain), /invalid response status 404/);
});

test("git and HTTP fetches use the configured proxy", async () => {
  useProxies({ http: url, https: "", none: "" });
  try {
    assert.match((await fetchRemote(job, "http://away.invalid/data", plain)).digest, /^data:sha256:/);
    const { tree } = await fetchRemote(job, "http://away.invalid/repository.git", plain);
    assert.equal(tree?.read("file", 100)?.toString(), "second");
  } finally {
    useProxies(noProxies);
  }
});

test("a context that is the URL of a Dockerfile has that file and no ignore file", async () => {
  const text = 'FROM scratch\nENTRYPOINT ["docker-entrypoint.sh"]\n';
  writeFileSync(join(root, "served/recipe"), text);
  const options = { limit: 1024, signal: job.signal };
  for (const path of ["Dockerfile", "sub/other.Dockerfile"]) {
    const request = { ...job.request, dockerfile: { path } };
    const files = await contextFiles({ kind: "remote", url: `${url}/recipe` }, { ...job, request });
    assert.equal(String(await files.read(path, options)), text);
    assert.equal(await files.read(`${path}.dockerignore`, options), undefined);
    assert.deepEqual(await ignoredIn(files, ".dockerignore", job.signal), []);
  }
});
