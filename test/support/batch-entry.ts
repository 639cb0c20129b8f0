/**
 * Runs the files of tests that are its arguments in one process, one after another. Each is a suite, so its hooks stay its own.
 */
import { resolve } from "node:path";
import { describe } from "node:test";

for (const file of process.argv.slice(2)) describe(file, () => import(resolve(file)));
