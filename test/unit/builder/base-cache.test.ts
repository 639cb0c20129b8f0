/** Which version of its base a build gets. The registry and the content store are fakes. */
import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { KeyedMutex } from "../../../src/base/async.ts";
import { notFound } from "../../../src/base/errors.ts";
import { nullLogger } from "../../../src/base/log.ts";
import { hostPlatform } from "../../../src/base/platform.ts";
import { resolveBase } from "../../../src/builder/base-cache.ts";
import { StepRecords } from "../../../src/builder/cache/records.ts";
import { ResolvedSources } from "../../../src/builder/cache/resolved-sources.ts";

const NAME = "docker.io/library/node";
const digestOf = (version: number) => `sha256:${String(version).repeat(64)}`;
const versionOf = (digest: string) => Number(digest.at(-1));
const baseOf = (manifest: string) => ({ manifest, chain: "", layers: [], config: new Uint8Array() });

function setUp(t: TestContext) {
  const dir = mkdtempSync(join(tmpdir(), "skein-bases-"));
  const layers = { keep: async () => {}, release: async () => {}, has: async () => true };
  const records = new StepRecords(join(dir, "steps"), layers as never, nullLogger);
  t.after(() => {
    records.saveUse();
    rmSync(dir, { recursive: true });
  });
  /** `tag` is the version that a local tag names. */
  const world = {
    version: 1,
    oldest: 1,
    failure: undefined as Error | undefined,
    tag: 0,
    requests: [] as string[],
    warnings: [] as string[],
  };
  const ask = (what: string) => {
    world.requests.push(what);
    if (world.failure) throw world.failure;
  };
  const resolve = async () => {
    ask("resolve");
    return digestOf(world.version);
  };
  const work = {
    stored: async (digest: string) => baseOf(digest),
    async pull(name: string) {
      ask("pull");
      const digest = name.slice(NAME.length + 1);
      if (versionOf(digest) < world.oldest) throw notFound("manifest unknown");
      return { base: baseOf(digest), manifest: { digest, mediaType: "", size: 0 }, size: 0 };
    },
  };
  const locks = new KeyedMutex();
  async function build({
    pull = false,
    project = "",
    service = "web",
    reference = `${NAME}:22`,
  } = {}): Promise<number> {
    // Reading the file for each build stands for a restart of the daemon.
    const sources = new ResolvedSources(join(dir, "sources.json"), nullLogger);
    const lookup = {
      host: { sources, locks, now: Date.now, engine: { runtime: { images: { resolve } } } },
      request: {
        pull,
        buildArgs: new Map([["SKEIN_KEEP_BASES", project]]),
        labels: { "com.docker.compose.service": service },
      },
      emit: ({ text }: { text: string }) => world.warnings.push(text),
      access: async () => ({}),
      ...{ signal: t.signal, platform: hostPlatform(), records, reference, work },
    };
    const local = world.tag ? { id: `id-${world.tag}`, repoDigests: [`${NAME}@${digestOf(world.tag)}`] } : undefined;
    const base = await resolveBase(lookup as never, local as never);
    return base ? versionOf(base.manifest) : world.tag;
  }
  const prune = () => Promise.all(records.list().map(({ id }) => records.prune(id)));
  return { world, build, prune };
}

test("a build follows its base's tag, and downloads each version once", async (t) => {
  const { world, build } = setUp(t);
  assert.deepEqual([await build(), await build()], [1, 1]);
  world.version = 2;
  assert.deepEqual([await build(), await build({ reference: `${NAME}:22@${digestOf(1)}` })], [2, 1]);
  assert.deepEqual(world.requests, ["resolve", "pull", "resolve", "resolve", "pull"]);
});

test("a local tag wins without a request, except with --pull", async (t) => {
  const { world, build } = setUp(t);
  Object.assign(world, { tag: 1, version: 2 });
  assert.deepEqual([await build(), world.requests.length, await build({ pull: true }), await build()], [1, 0, 2, 1]);
});

test("the cached base is used if the registry is down, but not if it refuses, or with --pull", async (t) => {
  const { world, build, prune } = setUp(t);
  await build();
  world.failure = new Error("connection refused");
  assert.equal(await build(), 1);
  assert.match(world.warnings.join(), /^node:22: failed to check for a newer version.*connection refused$/);
  await assert.rejects(build({ pull: true }), /connection refused/);
  world.failure = notFound("pull access denied");
  await assert.rejects(build(), /denied/);
  world.failure = new Error("connection refused");
  await prune();
  await assert.rejects(build(), /connection refused/);
});

test("a project keeps its base through other builds and prunes, until it pulls", async (t) => {
  const { world, build, prune } = setUp(t);
  const project = "shop";
  await build({ project });
  world.version = 2;
  world.requests.length = 0;
  assert.deepEqual([await build({ project }), world.requests], [1, []]);
  for (const other of [{}, { project: "blog" }, { project, service: "worker" }])
    assert.equal(await build({ ...other, pull: true }), 2);
  await prune();
  assert.deepEqual(
    [await build({ project }), await build({ project, pull: true }), await build({ project })],
    [1, 2, 2],
  );
  assert.deepEqual(world.warnings, []);
  Object.assign(world, { version: 3, oldest: 3 });
  await prune();
  assert.equal(await build({ project }), 3);
  assert.match(world.warnings.join(), /no longer available/);
});

test("a project neither returns to a local tag that it has pulled past, nor moves on when the tag is removed", async (t) => {
  const { world, build } = setUp(t);
  const project = "shop";
  Object.assign(world, { tag: 1, version: 2 });
  assert.deepEqual(
    [await build({ project }), await build({ project, pull: true }), await build({ project })],
    [1, 2, 2],
  );
  Object.assign(world, { tag: 3, version: 4 });
  assert.equal(await build({ project }), 3);
  world.tag = 0;
  assert.equal(await build({ project }), 3);
});
