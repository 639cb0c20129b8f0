/** Where this copy of Skein is, how it was installed, and which commit it was built from. */
import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { readText } from "./storage/file.ts";

/** The package's root directory. Both sources and bundles are two levels below it. */
export const packageRoot = fileURLToPath(new URL("../..", import.meta.url));

/** Whether Skein runs from a checkout. Packages do not contain the lock file. */
export const isCheckout = (): boolean => existsSync(join(packageRoot, "package-lock.json"));

/** How the user runs the command line, for hints. */
export const skeinCommand = (): string => (isCheckout() ? "bin/skein" : "skein");

const readLine = (path: string): string => readText(path).trim();

/** Returns the commit at HEAD of a repository or of a linked worktree, without running git. */
function headOf(root: string): string {
  const gitDir = resolve(root, /^gitdir: (.*)$/.exec(readLine(join(root, ".git")))?.[1] ?? ".git");
  const head = readLine(join(gitDir, "HEAD"));
  const ref = /^ref: (.*)$/.exec(head)?.[1];
  if (ref === undefined) return head;
  const commonDir = resolve(gitDir, readLine(join(gitDir, "commondir")));
  const packed = () =>
    readLine(join(commonDir, "packed-refs"))
      .split("\n")
      .find((line) => line.endsWith(` ${ref}`));
  return readLine(join(commonDir, ref)) || (packed()?.split(" ")[0] ?? "");
}

/** The full hash of the commit that the files in `root` come from; "" if it is unknown. */
export function commitOf(root: string): string {
  // The file is filled in by `git archive` and by `npm run package`.
  const candidates = [readLine(join(root, "packaging/COMMIT")), headOf(root)];
  return candidates.find((hash) => /^[0-9a-f]{40,64}$/.test(hash)) ?? "";
}
