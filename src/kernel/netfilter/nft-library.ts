/** Chooses between the release's libnftables and the host's. */
import { existsSync, readFileSync } from "node:fs";
import { machine } from "node:os";
import { join } from "node:path";
import koffi from "koffi";
import { messageOf } from "../../base/errors.ts";
import { bundledDir } from "../../base/process/programs.ts";
import type { SharedLibrary } from "../interpose.ts";
import { filterNewerSets } from "./nft-newer-sets.ts";

const SONAME = "libnftables.so.1";
const NFTNL = "libnftnl.so.11";
/**
 * The libraries that libnftables needs, in load order. Loading the release's copies first keeps the dynamic linker from
 * searching for the host's.
 */
const dependencies = ["libgmp.so.10", "libjansson.so.4", "libmnl.so.0", NFTNL, "libxtables.so.12"];
const hostDirs = [`/usr/lib/${machine()}-linux-gnu`, "/usr/lib64", "/usr/lib"];
/**
 * A function that libnftables gained in 1.0.9, and that the release's copy lacks. It identifies a newer library, which
 * has no call that reports its version.
 */
const NEWER_SYMBOL = "nft_ctx_input_get_flags";

/**
 * The files to load, libnftables last. A newer library of the host is preferred, because the host's other rules were written with
 * it, and an older one may be unable to read them.
 */
export function nftLibraryFiles(bundled = join(bundledDir(), "lib/nftables"), dirs = hostDirs): string[] {
  if (!existsSync(join(bundled, SONAME))) return [SONAME];
  const hosts = dirs.map((dir) => join(dir, SONAME)).find(existsSync);
  if (hosts && readFileSync(hosts).includes(NEWER_SYMBOL)) return [hosts];
  return [...dependencies, SONAME].map((name) => join(bundled, name));
}

/** Holds the libraries, because koffi unloads a library that is no longer referenced. */
let loaded: SharedLibrary[] | undefined;

/**
 * Installs the filters of `nft-newer-sets.ts`. A failure is only a warning, because a security policy may forbid
 * loading a library from memory, and most hosts work without the filters.
 */
function loadFilters(): SharedLibrary[] {
  try {
    return filterNewerSets(koffi.load(NFTNL));
  } catch (error) {
    process.emitWarning(
      `failed to wrap libnftnl (${messageOf(error)}); a set that a newer nft writes may cause a crash`,
    );
    return [];
  }
}

export function openNftLibrary(): SharedLibrary {
  if (!loaded) {
    const files = nftLibraryFiles();
    const needed = files.slice(0, -1).map((file) => koffi.load(file));
    loaded = [...needed, ...loadFilters(), koffi.load(files.at(-1) ?? SONAME)];
  }
  return loaded.at(-1) as SharedLibrary;
}
