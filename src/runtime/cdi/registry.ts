/** The CDI devices of this host. The directories are read on each use, so changes need no watcher and no reload. */
import { readdir, readFile, stat } from "node:fs/promises";
import { join } from "node:path";
import { errnoOf, messageOf } from "../../base/errors.ts";
import type { CdiEdits, CdiSpec } from "./spec-file.ts";

export interface CdiDevice {
  readonly path: string;
  /**
   * The top-level edits of the device's spec file. They apply once to a container that has any of the file's devices.
   */
  readonly common: CdiEdits | undefined;
  readonly own: CdiEdits;
}

export interface CdiRegistry {
  /** The devices by qualified name, such as "vendor.com/class=name". */
  readonly devices: ReadonlyMap<string, CdiDevice>;
  /** Files that were skipped, and devices that two files of one directory define. */
  readonly problems: readonly string[];
}

/** The size limit of a spec file. For comparison, a spec for eight GPUs has about 50 KiB. */
const MAX_FILE_BYTES = 8 << 20;

/** Caches the parsed files of the last scan, because clients poll `docker info` and parsing YAML is slow. */
let parsed = new Map<string, { stamp: string; spec: Promise<CdiSpec> }>();

async function load(path: string, next: typeof parsed): Promise<CdiSpec | undefined> {
  const file = await stat(path, { bigint: true });
  if (!file.isFile()) return undefined;
  if (file.size > MAX_FILE_BYTES) throw new Error("the file is too large");
  const stamp = `${file.ino} ${file.size} ${file.ctimeNs}`;
  let entry = parsed.get(path);
  if (entry?.stamp !== stamp) {
    const [{ parseCdiSpec }, content] = await Promise.all([import("./spec-file.ts"), readFile(path, "utf8")]);
    entry = { stamp, spec: parseCdiSpec(content, path.endsWith(".json") ? "json" : "yaml") };
  }
  next.set(path, entry);
  return await entry.spec;
}

/**
 * Reads the spec files in `dirs`. A device in a later directory replaces one of the same name in an earlier one. Never
 * rejects.
 */
export async function scanCdi(dirs: readonly string[]): Promise<CdiRegistry> {
  const devices = new Map<string, CdiDevice>();
  const problems: string[] = [];
  const next: typeof parsed = new Map();
  const report = (path: string) => (error: unknown) => {
    if (errnoOf(error) !== "ENOENT") problems.push(`${path}: ${messageOf(error).split("\n")[0]}`);
    return undefined;
  };
  for (const dir of dirs) {
    const definedIn = new Map<string, string>();
    const files = ((await readdir(dir).catch(report(dir))) ?? []).filter((name) => /\.(json|yaml)$/.test(name)).sort();
    for (const path of files.map((name) => join(dir, name))) {
      const spec = await load(path, next).catch(report(path));
      for (const { name, containerEdits } of spec?.devices ?? []) {
        const qualified = `${spec?.kind}=${name}`;
        const other = definedIn.get(qualified);
        definedIn.set(qualified, path);
        if (other === undefined) devices.set(qualified, { path, common: spec?.containerEdits, own: containerEdits });
        else {
          devices.delete(qualified);
          problems.push(`${path}: conflicting device ${qualified}, also defined in ${other}`);
        }
      }
    }
  }
  parsed = next;
  return { devices, problems };
}
