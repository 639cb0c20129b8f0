/** The process of `mount-apart.ts`: reads one job, and says why it failed. */
import { readFileSync, writeSync } from "node:fs";
import { messageOf } from "../base/errors.ts";
import { mountWith, unmountAll } from "./mount.ts";
import type { MountJob } from "./mount-apart.ts";

const { target, wanted } = JSON.parse(readFileSync(0, "utf8")) as MountJob;
try {
  if (wanted) mountWith(wanted.type, wanted.source, target, wanted.options);
  else unmountAll(target);
} catch (error) {
  writeSync(2, messageOf(error));
  process.exitCode = 1;
}
