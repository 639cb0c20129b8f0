/** The kernel's list of mounts, /proc/PID/mountinfo. */
import { posix } from "node:path";

export interface MountLine {
  /** Of its file system: "8:1". */
  readonly device: string;
  /** What of that file system is mounted; "//deleted" follows the name of what has none any more. */
  readonly root: string;
  readonly at: string;
  readonly isReadOnly: boolean;
  /** The optional ones: "shared:1 master:2". */
  readonly fields: string;
}

export const unescaped = (word = ""): string =>
  word.replace(/\\([0-7]{3})/g, (_, octal: string) => String.fromCharCode(Number.parseInt(octal, 8)));

function parseMounts(table: string): MountLine[] {
  return table
    .split("\n")
    .filter(Boolean)
    .map((line) => {
      const words = line.split(" ");
      const [, , device = "", root, at, options = ""] = words;
      const fields = words.slice(6, words.indexOf("-")).join(" ");
      return { device, root: unescaped(root), at: unescaped(at), isReadOnly: /^ro\b/.test(options), fields };
    });
}

/** The mount that a path without links lies on. */
export function mountHolding(path: string, table: string): MountLine | undefined {
  let best: MountLine | undefined;
  for (const mount of parseMounts(table)) {
    const holds = mount.at === "/" || `${path}/`.startsWith(`${mount.at}/`);
    // The last of equals is the one on top.
    if (holds && mount.at.length >= (best?.at.length ?? 0)) best = mount;
  }
  return best;
}

/** The mounts in `theirs` of a file that once had this path. `ours`: the list of who knows it by that path. */
export function mountsOfFormer(path: string, ours: string, theirs: string): MountLine[] {
  const holder = mountHolding(path, ours);
  if (!holder) return [];
  const former = `${posix.join(holder.root, posix.relative(holder.at, path))}//deleted`;
  return parseMounts(theirs).filter(({ device, root }) => device === holder.device && root === former);
}
