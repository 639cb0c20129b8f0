/** Private repositories and files, and the options in a repository URL. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { PassThrough } from "node:stream";
import { after, before, test } from "node:test";
import { nullLogger } from "../../../../src/base/log.ts";
import { ResolvedSources } from "../../../../src/builder/cache/resolved-sources.ts";
import { gitOf } from "../../../../src/builder/plan/git-url.ts";
import { fetchRemote, resolveRemote } from "../../../../src/builder/run/fetch.ts";
import type { BuildClient } from "../../../../src/builder/types.ts";
import { SourceServer } from "../../../support/source-server.ts";

const root = mkdtempSync(join(tmpdir(), "skein-remote-"));
const { token } = SourceServer;
let server: SourceServer;

before(async () => {
  server = await SourceServer.start("127.0.0.1", root);
});
after(async () => {
  await server[Symbol.asyncDispose]();
  rmSync(root, { recursive: true });
});

function fetched(url: string, client: BuildClient = {}, options = { checksum: "", keepGitDir: false }) {
  const directory = () => mkdtempSync(join(root, "work-"));
  const job = { signal: new AbortController().signal, directory, request: { client }, host: { paths: { run: root } } };
  return fetchRemote(job, url.startsWith("/") ? server.url + url : url, options);
}

const secrets = (all: Readonly<Record<string, string | undefined>>): BuildClient => ({
  secret: async (id) => (all[id] === undefined ? undefined : Buffer.from(all[id] ?? "")),
});
const fileAt = async (...args: Parameters<typeof fetched>) =>
  (await fetched(...args)).tree?.read("file", 99)?.toString();

test("a query names a ref, a directory and a commit; one that contradicts itself is refused", () => {
  assert.deepEqual(gitOf("git@example.com:a/r?tag=v1&subdir=a%20b&commit=12ab&keep-git-dir&submodules=0"), {
    url: "git@example.com:a/r",
    ref: "refs/tags/v1",
    subdir: "a b",
    checksum: "12ab",
    keepGitDir: true,
    submodules: false,
  });
  assert.equal(gitOf("https://example.com/r.git#main:a:b")?.subdir, "a:b");
  assert.equal(gitOf("https://example.com/file?name=r.git"), undefined);
  for (const [rest, message] of [
    ["?other=1", /unexpected query "other"/],
    ["?ref", /query "ref" has no value/],
    ["?ref=a&ref=a", /multiple values/],
    ["?ref=a#b", /ref conflicts: "b" vs "a"/],
    ["?subdir=a#:b", /subdir conflicts/],
    ["?tag=a&branch=a", /branch conflicts with tag/],
    ["?submodules=maybe", /invalid submodules value/],
    ["?ref=--upload-pack=x", /invalid git ref/],
  ] as const) {
    assert.throws(() => gitOf(`https://example.com/r.git${rest}`), message);
  }
});

test("a branch takes precedence over a tag of the same name, unless the query specifies one", async () => {
  server.git("branch", "both", "main");
  server.git("tag", "both", "v1");
  assert.equal(await fileAt("/r.git#both"), "second");
  assert.equal(await fileAt("/r.git?tag=both"), "first");
  await assert.rejects(fetched(`/r.git?checksum=${server.git("rev-parse", "v1")}`), /expected checksum to match/);
});

test("a kept .git has its tag and no password, and does not change the digest from clone to clone", async () => {
  server.git("tag", "-a", "-m", "release", "v2", "main");
  for (const ref of ["v2", server.git("rev-parse", "main")]) {
    const url = `${server.url.replace("//", "//me:hunter2@")}/r.git?keep-git-dir#${ref}`;
    const { tree, digest } = await fetched(url);
    const dir = tree?.root.at ?? assert.fail();
    assert.equal(execFileSync("git", ["-C", dir, "describe"], { encoding: "utf8" }), "v2\n");
    assert.throws(() => execFileSync("grep", ["-r", "hunter2", dir]), { status: 1 });
    assert.equal((await fetched(url)).digest, digest);
  }
});

test("a private repository takes the most specific secret", async () => {
  const { host } = new URL(server.url);
  await assert.rejects(fetched("/private/r.git"), /403/);
  for (const given of [
    { GIT_AUTH_TOKEN: `${token}\n` },
    { GIT_AUTH_HEADER: "wrong", [`GIT_AUTH_TOKEN.${host}`]: token },
    { GIT_AUTH_TOKEN: "wrong", GIT_AUTH_HEADER: `basic ${btoa(`x-access-token:${token}`)}` },
  ]) {
    assert.equal(await fileAt("/private/r.git", secrets(given)), "second");
  }
  await assert.rejects(fetched("/private/r.git", secrets({ GIT_AUTH_HEADER: "a\nb" })), /must be one line/);
});

test("a private file takes its host's secret; neither a redirect nor a submodule passes a secret on", async () => {
  const client = secrets({ "HTTP_AUTH_TOKEN_127.0.0.1": token, GIT_AUTH_TOKEN: token });
  assert.equal((await fetched("/private/gzip", client)).file?.read("gzip", 99)?.toString(), "plain");
  await fetched("/private/gzip", secrets({ "HTTP_AUTH_HEADER_127.0.0.1": `Bearer ${token}` }));
  await assert.rejects(fetched("/private/gzip", secrets({ "HTTP_AUTH_TOKEN_example.com": token })), /403/);
  await using other = await SourceServer.start("127.0.0.1", root);
  await using parent = await SourceServer.start("127.0.0.1", root);
  await fetched(`/private/redirect?${other.url}/gzip`, client);
  parent.git("update-index", "--add", "--cacheinfo", `160000,${other.git("rev-parse", "main")},module`);
  parent.commit({ ".gitmodules": `[submodule "module"]\npath = module\nurl = ${other.url}/r.git\n` });
  const inModule = async (query: string) =>
    (await fetched(`${parent.url}/private/r.git${query}`, client)).tree?.read("module/file", 99)?.toString();
  assert.deepEqual([await inModule(""), await inModule("?submodules=false")], ["second", undefined]);
  assert.deepEqual(new Set(other.authorizations), new Set([undefined]));
});

test("ssh gets the agent that the client forwards", async (t) => {
  // A fake ssh that makes the agent echo a string and runs the remote command locally.
  const bin = mkdtempSync(join(root, "bin-"));
  const echo = `const s = require("net").connect(process.env.SSH_AUTH_SOCK); s.write("echo"); s.on("data", (d) => { console.log(String(d)); s.destroy(); })`;
  const script = `#!/bin/sh\n${process.execPath} -e '${echo}' >${bin}/heard </dev/null\nfor last; do :; done\neval "$last"\n`;
  writeFileSync(join(bin, "ssh"), script, { mode: 0o755 });
  const { PATH } = process.env;
  process.env.PATH = `${bin}:${PATH}`;
  t.after(() => Object.assign(process.env, { PATH }));
  const client: BuildClient = { sshAgent: async (id) => (id === "default" ? new PassThrough() : undefined) };
  assert.equal(await fileAt(`git@127.0.0.1:${server.repository}?tag=v1`, client), "first");
  assert.equal(readFileSync(join(bin, "heard"), "utf8"), "echo\n");
});

/** Resolves a source as a build does. `hasDownloaded` says whether that has put a file on the disk. */
async function resolved(url: string, checksum = "") {
  const work = mkdtempSync(join(root, "build-"));
  const directory = () => mkdtempSync(join(work, "work-"));
  const job = {
    signal: new AbortController().signal,
    directory,
    request: { client: {} },
    host: { paths: { run: root } },
  };
  const source = await resolveRemote(job, new ResolvedSources(join(root, "sources.json"), nullLogger), url, {
    checksum,
    keepGitDir: false,
  });
  return { ...source, hasDownloaded: readdirSync(work, { recursive: true }).some((path) => path.includes("/")) };
}

test("the digest of an unchanged file or branch needs no download", async () => {
  await using own = await SourceServer.start("127.0.0.1", root);
  const changes = {
    "/tagged": () => Object.assign(own.file, { etag: '"2"', text: "second" }),
    "/r.git": () => own.commit({ file: "third" }),
    "/r.git#main:sub": () => own.commit({ "sub/below": "other" }),
    "/r.git#v1": () => own.git("tag", "--force", "--annotate", "--message=moved", "v1"),
  };
  for (const [path, change] of Object.entries(changes)) {
    const first = await resolved(own.url + path);
    const second = await resolved(own.url + path);
    assert.deepEqual([first.hasDownloaded, second.hasDownloaded, second.digest], [true, false, first.digest], path);
    assert.equal((await second.fetch()).digest, first.digest);
    change();
    assert.notEqual((await resolved(own.url + path)).digest, first.digest, path);
    assert.equal((await resolved(own.url + path)).hasDownloaded, false, path);
  }
  await resolved(`${own.url}/no-etag`);
  assert.equal((await resolved(`${own.url}/no-etag`)).hasDownloaded, true);
});

test("a checksum or a commit needs no request, and a wrong checksum fails the download", async () => {
  const commit = server.git("rev-parse", "v1");
  const file = await resolved(`${server.url}/gzip`);
  server.git("tag", "--annotate", "--message=annotated", "v1-annotated", commit);
  const pinned = async () => [
    await resolved(`${server.url}/r.git#${commit}`),
    await resolved(`${server.url}/r.git#v1-annotated`, commit),
  ];
  const digests = (await pinned()).map(({ digest }) => digest);
  const requests = server.authorizations.length;
  assert.deepEqual(
    (await pinned()).map(({ digest }) => digest),
    digests,
  );
  assert.equal((await resolved(`${server.url}/gzip`, file.digest.replace("gzip:", ""))).digest, file.digest);
  assert.equal(server.authorizations.length, requests);
  await assert.rejects((await resolved(`${server.url}/gzip`, "sha256:00")).fetch(), /digest mismatch/);
});
