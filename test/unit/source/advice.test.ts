/** No message may suggest deleting a copy of a volume that is not known to be superseded. */
import assert from "node:assert/strict";
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";

const root = join(import.meta.dirname, "../../..");
const outsideComment = /^(?! *(?:\/?\*|\/\/)).*docker (?:volume (?:rm|remove|prune)|system prune.*--volumes)/m;

test("only the messages of a tombstone, which has no files, name a command that deletes a volume", () => {
  const files = globSync("{src,console}/**/*.{ts,tsx}", { cwd: root });
  const found = files.filter((file) => outsideComment.test(readFileSync(join(root, file), "utf8")));
  assert.deepEqual(found.sort(), [
    "src/engine/store/volume-record.ts",
    "src/swarm/manager/deciding/volumes/placement/wait-texts.ts",
  ]);
});
