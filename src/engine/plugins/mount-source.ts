/** Resolves the source of a managed plugin's bind mount to a path on this host, without creating anything. */
import { existsSync } from "node:fs";
import { join, posix } from "node:path";
import { isWithin } from "../../kernel/mounts/mount-table.ts";

/**
 * Some plugins store their state in Docker's `plugins` directory. If the host has no such directory, the mount is
 * redirected to `shared` in this engine's plugin directory. Once `shared` exists it is always used, so that plugins
 * keep their state if Docker is installed later.
 */
export function mountSource(source: string, host: { readonly dockerRoot: string; readonly dir: string }): string {
  const theirs = join(host.dockerRoot, "plugins");
  const ours = join(host.dir, "shared");
  const path = posix.resolve("/", source);
  if (isWithin(path, theirs) && (existsSync(ours) || !existsSync(theirs))) return ours + path.slice(theirs.length);
  if (!existsSync(source)) throw new Error(`the source of its mount does not exist: ${source}`);
  return source;
}
