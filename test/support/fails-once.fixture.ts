/** For the runner's own test: fails in its first run, in each of the ways that `FAILURES` lists. */
import assert from "node:assert/strict";
import { existsSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { assertWithin } from "./deadline.ts";

const marker = `${tmpdir()}/ran`;
const isFirst = !existsSync(marker);
writeFileSync(marker, "");
const fails = (how: string) => isFirst && (process.env.FAILURES ?? "").includes(how);

test("deadline", () => assertWithin(10, fails("deadline") ? 20 : 5, "the step"));
test("timeout", { timeout: fails("timeout") ? 1 : 60_000 }, () => sleep(50));
test("value", () => assert.equal(fails("value"), false));
