/** Finds out which mounted paths the project gives relative to its directory, or to the user's home. */
import { symlinkSync, unlinkSync } from "node:fs";
import { homedir } from "node:os";
import { join, relative, resolve } from "node:path";
import type { LoadedProject } from "./compose.ts";
import { isPathWithin } from "./translate/contents.ts";
import { isCommonPath } from "./translate/draft.ts";
import { DeployFindings } from "./translate/findings.ts";
import { relativeKey } from "./translate/paths.ts";
import { type ComposeProject, decodeProject } from "./translate/project.ts";

const mountedPaths = ({ services, volumes }: ComposeProject): string[] =>
  [
    ...Object.values(services).flatMap((service) =>
      service.volumes.flatMap(({ type, source }) => (type === "bind" ? source : [])),
    ),
    ...Object.values(volumes).flatMap(({ driver_opts }) => driver_opts.device ?? []),
  ].filter((path) => path.startsWith("/") && !isCommonPath(path));

/**
 * Maps each mounted path of the client to its form in the file: `./data`, `../data`, `~/data` or itself. Compose prints
 * only absolute paths, so it reads the project again through two symbolic links, which then appear in the relative ones.
 * That also covers `include`, `$PWD` and `$HOME`.
 */
export async function readWrittenPaths(loaded: LoadedProject, scratch: string): Promise<Map<string, string>> {
  const { project, directory } = loaded;
  const originals = mountedPaths(project);
  if (originals.length === 0) return new Map();
  const root = join(scratch, "root");
  const home = join(scratch, "home");
  using links = new DisposableStack();
  for (const [link, target] of [
    [root, "/"],
    [home, homedir()],
  ] as const) {
    symlinkSync(target, link);
    links.defer(() => unlinkSync(link));
  }
  const env = { ...process.env, HOME: home, PWD: join(root, resolve()) };
  // If this fails, the paths within the project's directory count as relative.
  const config = await loaded
    .compose([`--project-directory=${join(root, directory)}`, "config", "--format=json"], { env })
    .catch(() => "{}");
  const linked = mountedPaths(decodeProject(JSON.parse(config.split("$$").join("$")), new DeployFindings()));
  const written = new Map<string, string>();
  // The two lists are paired by position. Compose may have reached the directory by another name than this process.
  for (const [index, original] of originals.length === linked.length ? originals.entries() : []) {
    const path = linked[index] ?? original;
    if (isPathWithin(root, path)) written.set(resolve(original), relativeKey(join(root, directory), path));
    else if (written.get(resolve(original))?.startsWith(".")) continue;
    else if (isPathWithin(home, path)) written.set(resolve(original), join("~", relative(home, path)));
    else if (!written.has(resolve(original))) written.set(resolve(original), resolve(original));
  }
  return written;
}
