import { join } from "node:path";
import { readFileIfAny, writeFileAtomic } from "../base/storage/file.ts";

/**
 * Reads or generates the engine id that `docker info` shows. It lasts as long as the data root and also marks the
 * runtime's containers.
 */
export function engineId(root: string): string {
  const path = join(root, "engine-id");
  const known = readFileIfAny(path)?.trim();
  if (known) return known;
  const fresh = crypto.randomUUID();
  writeFileAtomic(path, `${fresh}\n`, 0o644);
  return fresh;
}
