/** Layers as the kernel's overlay writes them, and what is read from their directories. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { after, test } from "node:test";
import { archivable } from "../../../src/runtime/images/difference.ts";
import { lookup } from "../../../src/runtime/rootfs.ts";

const dir = mkdtempSync("/var/tmp/skein-layers-");
after(() => rmSync(dir, { recursive: true }));
const lower = `${dir}/lower`;
execFileSync("sh", ["-ec", "mkdir -p seen lower/a/b; echo deep >lower/a/b/c; echo top >lower/top"], { cwd: dir });

/** What a script says in a mount that nobody else sees. */
function within({ type, source, options }: { type: string; source: string; options: string[] }, script: string) {
  const mount = `mount -t ${type} -o ${options.join(",")} ${source} seen; cd seen`;
  return execFileSync("unshare", ["-m", "sh", "-ec", `${mount}; ${script}`], { cwd: dir, encoding: "utf8" });
}

function written(key: string, script: string, more: string[] = []) {
  const upper = `${dir}/${key}`;
  for (const path of [upper, `${upper}.work`]) mkdirSync(path);
  const options = [`lowerdir=${lower}`, `upperdir=${upper}`, `workdir=${upper}.work`, ...more];
  within({ type: "overlay", source: "overlay", options }, script);
  return { key, upper, lower: [lower] };
}

test("where the kernel leaves what was renamed or given another mode below, it is archived with its contents", async () => {
  const layer = written("moved", "mv a z; chmod 600 top", ["redirect_dir=on", "metacopy=on"]);
  const read = await archivable(layer, dir, async (_, [right]) => right && within(right, "cat z/b/c top"), true);
  assert.equal(read, "deep\ntop\n");
});

test("a directory that was made anew hides what was in it, at any depth", () => {
  const { upper } = written("anew", "rm -r a; mkdir -p a/b");
  assert.equal(lookup([upper, lower], ["a", "b", "c"]), undefined);
  assert.equal(lookup([upper, lower], ["top"]), `${lower}/top`);
});
