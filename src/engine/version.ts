/** Skein's version and the Git commit that it was built from. */
import { readFileSync } from "node:fs";
import { commitOf, packageRoot } from "../base/installation.ts";

/** Skein's version, from package.json. */
export const VERSION = readVersion();

function readVersion(): string {
  const parsed: unknown = JSON.parse(readFileSync(new URL("../../package.json", import.meta.url), "utf8"));
  if (typeof parsed === "object" && parsed !== null && "version" in parsed && typeof parsed.version === "string") {
    return parsed.version;
  }
  return "0.0.0";
}

/**
 * The abbreviated commit, or "unknown". It is read at startup, because a later `git pull` does not change the daemon.
 */
export const COMMIT = commitOf(packageRoot).slice(0, 7) || "unknown";

/** For `--version`: "0.1.0 (commit 1a2b3c4)". */
export const VERSION_TEXT = `${VERSION} (commit ${COMMIT})`;
