/**
 * The daemon's code as V8 compiled it, kept between starts. Node's own cache has what runs while modules are loaded, and no
 * function that is first called later: a third of a start was their compilation.
 */
import { existsSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join } from "node:path";
import { cachedDataVersionTag } from "node:v8";
import { constants, Script } from "node:vm";
import { crc32 } from "node:zlib";
import { writeFileAtomicNoSync } from "../base/storage/file.ts";

interface Loaded<T> {
  readonly exports: T;
  /** Keeps what was compiled by now, if this start had nothing kept. */
  readonly keep: () => void;
}

const PREFIX = "daemon-";
/** Of a checksum. V8 itself believes whatever is in the right form, and dies of it. */
const SUM = 4;

/**
 * Runs a module that is bundled as one function (`bin/bundle.ts`). `dir`: for what is kept; no less trusted than the code.
 * `setFlags` is called before it where nothing is still to be kept: code is of use with the flags that it was compiled by only.
 */
export function loadWithCodeCache<T>(file: string, dir: string, setFlags = () => {}): Loaded<T> {
  const bytes = readFileSync(file);
  // Other code, and V8 of another version or with other flags, have another file.
  const tag = cachedDataVersionTag();
  const path = join(dir, `${PREFIX}${tag.toString(16)}-${crc32(bytes).toString(16)}`);
  const cachedData = kept(path);
  const script = new Script(bytes.toString("latin1"), {
    filename: file,
    ...(cachedData && { cachedData }),
    importModuleDynamically: constants.USE_MAIN_CONTEXT_DEFAULT_LOADER,
  });
  const isKept = cachedData !== undefined && !script.cachedDataRejected;
  if (isKept) setFlags();
  const module = { exports: {} as T };
  script.runInThisContext()(module.exports, createRequire(file), module, file, dirname(file));
  return {
    exports: module.exports,
    keep() {
      // With flags that were set since, it would be of no use to a start.
      if (isKept || tag !== cachedDataVersionTag()) return;
      try {
        keep(script, path);
      } catch {
        // Where packages cannot be written to, each start compiles anew.
      }
    },
  };
}

function kept(path: string): Buffer | undefined {
  if (!existsSync(path)) return undefined;
  const bytes = readFileSync(path);
  const data = bytes.subarray(SUM);
  return bytes.length > SUM && bytes.readUInt32LE() === crc32(data) ? data : undefined;
}

function keep(script: Script, path: string): void {
  const data = script.createCachedData();
  const sum = Buffer.alloc(SUM);
  sum.writeUInt32LE(crc32(data));
  writeFileAtomicNoSync(path, Buffer.concat([sum, data]));
  const dir = dirname(path);
  const others = readdirSync(dir).filter((name) => name.startsWith(PREFIX) && !name.endsWith(".tmp"));
  for (const name of others) if (join(dir, name) !== path) rmSync(join(dir, name), { force: true });
}
