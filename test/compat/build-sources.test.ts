/** A project's base image that an earlier version remembered is still the one that its next deploy gets. */
import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import { KeyedMutex } from "../../src/base/async.ts";
import { nullLogger } from "../../src/base/log.ts";
import { resolveBase } from "../../src/builder/base-cache.ts";
import { ResolvedSources } from "../../src/builder/cache/resolved-sources.ts";
import { FIXTURES } from "./fixture.ts";

test("the remembered base of a project is pulled by its digest", async () => {
  const lookup = {
    host: { sources: new ResolvedSources(join(FIXTURES, "build-sources-1.json"), nullLogger), locks: new KeyedMutex() },
    request: { buildArgs: new Map([["SKEIN_KEEP_BASES", "shop"]]), labels: { "com.docker.compose.service": "web" } },
    reference: "docker.io/library/node:22",
    platform: { os: "linux", architecture: "amd64", variant: "" },
    records: { find: () => undefined },
    access: async () => ({}),
    work: { pull: (name: string) => Promise.reject(new Error(name)) },
  };
  await assert.rejects(resolveBase(lookup as never, undefined), {
    message: `docker.io/library/node@sha256:${"1".repeat(64)}`,
  });
});
