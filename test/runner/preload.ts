/**
 * Loaded before each test file. It marks the file as the owner of its labs, announces the start of each test, and
 * reports what keeps the process alive after the last one.
 */
import { relative } from "node:path";
import { after, beforeEach } from "node:test";
import { ownLabs } from "../../src/lab/owner.ts";
import { encodeEvent } from "./events.ts";
import { folderOf, root } from "./tiers.ts";
import "../support/programs.ts";

/**
 * Includes the file's own `after` hooks, which run later than this one and take a lab down. Those of the part `host` delete
 * several gigabytes of machines.
 */
const graceMs = folderOf(relative(root, process.argv[1] ?? root)) === "host" ? 600_000 : 120_000;

ownLabs();

const parent = process.ppid;
setInterval(() => {
  // The test runner was killed.
  if (process.ppid !== parent) process.exit(1);
}, 1_000).unref();

beforeEach((context) => {
  // Unlike the reporter, this writes at once if the pipe has room, and so names a test that blocks the event loop.
  if ("fullName" in context) process.stderr.write(encodeEvent({ type: "test-began", name: context.fullName }));
});

after(() => {
  setTimeout(() => {
    const held = process.getActiveResourcesInfo().join(", ");
    process.stderr.write(`all tests ended, the process did not: ${held}\n`);
    process.exit(1);
  }, graceMs).unref();
});
