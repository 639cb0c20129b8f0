import { join } from "node:path";
import { readFileIfAny, writeFileAtomic } from "../base/storage/file.ts";

/** The engine's id of `docker info`, kept for the life of its state. The runtime's containers bear it as well. */
export function engineId(root: string): string {
  const path = join(root, "engine-id");
  const known = readFileIfAny(path)?.trim();
  if (known) return known;
  const fresh = crypto.randomUUID();
  writeFileAtomic(path, `${fresh}\n`, 0o644);
  return fresh;
}
