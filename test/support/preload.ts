/**
 * Loaded before each test file: the labs it makes are its own, each test says that it begins, and a process that does not
 * end says what holds it.
 */
import { writeSync } from "node:fs";
import { after, beforeEach } from "node:test";
import { ownLabs } from "../../src/lab/owner.ts";
import { begins } from "./timeouts.ts";

/** Includes the file's own `after` hooks, which run later than this one and take a lab down. */
const graceMs = 60_000;

ownLabs();

const parent = process.ppid;
setInterval(() => {
  // Who runs the tests was killed.
  if (process.ppid !== parent) process.exit(1);
}, 1_000).unref();

beforeEach((context) => {
  // At once, or a test that blocks its thread would keep its own name.
  if ("fullName" in context) writeSync(2, `${begins}${context.fullName}\n`);
});

after(() => {
  setTimeout(() => {
    const held = process.getActiveResourcesInfo().join(", ");
    process.stderr.write(`all tests ended, the process did not: ${held}\n`);
    process.exit(1);
  }, graceMs).unref();
});
