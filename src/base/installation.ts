/** Where this copy of Skein is, how it was installed, and which commit it was built from. */
import { existsSync, readFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { fileURLToPath } from "node:url";

/** The package's root directory. Both sources and bundles are two levels below it. */
export const packageRoot = fileURLToPath(new URL("../..", import.meta.url));

/** Whether Skein runs from a checkout. Packages do not contain the lock file. */
export const isCheckout = (): boolean => existsSync(join(packageRoot, "package-lock.json"));

/** How the user runs the command line, for hints. */
export const skeinCommand = (): string => (isCheckout() ? "bin/skein" : "skein");

function readText(path: string): string {
  try {
    return readFileSync(path, "utf8").trim();
  } catch {
    return "";
  }
}

/** HEAD of a repository or of a linked worktree. */
function headOf(root: string): string {
  const gitDir = resolve(root, /^gitdir: (.*)$/.exec(readText(join(root, ".git")))?.[1] ?? ".git");
  const head = readText(join(gitDir, "HEAD"));
  const ref = /^ref: (.*)$/.exec(head)?.[1];
  if (ref === undefined) return head;
  const commonDir = resolve(gitDir, readText(join(gitDir, "commondir")));
  const packed = () =>
    readText(join(commonDir, "packed-refs"))
      .split("\n")
      .find((line) => line.endsWith(` ${ref}`));
  return readText(join(commonDir, ref)) || (packed()?.split(" ")[0] ?? "");
}

/** The full hash of the commit that the files in `root` come from; "" if it is unknown. */
export function commitOf(root: string): string {
  const candidates = [
    // Filled in by `git archive` and by `npm run package`.
    () => readText(join(root, "packaging/COMMIT")),
    () => headOf(root),
    // An npm install from git has only this file of the repository: see `main` in docs/design.md.
    () => readText(join(root, ".git/logs/HEAD")).split("\n").at(-1)?.split(" ")[1] ?? "",
  ];
  for (const candidate of candidates) {
    const hash = candidate();
    if (/^[0-9a-f]{40,64}$/.test(hash)) return hash;
  }
  return "";
}
