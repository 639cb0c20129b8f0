/** programs.lock.json: the exact Debian packages of the bundled programs, and their sources. `renew-lock.ts` writes it. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { z } from "zod";
import { messageOf } from "../src/base/errors.ts";
import type { Component } from "./components.ts";
import { type Architecture, architectures } from "./debian-archive.ts";

export const lockPath = join(import.meta.dirname, "programs.lock.json");

const lockedFile = z.object({
  /** Relative to the root of the archive. */
  path: z.string().regex(/^pool\/\S+$/),
  sha256: z.string().regex(/^[0-9a-f]{64}$/),
  /** A time at which Debian's archive had the file. */
  snapshot: z.string().regex(/^\d{8}T\d{6}Z$/),
});

const lockedPackage = lockedFile.extend({
  version: z.string(),
  /** The name and version of the source package. */
  source: z.string(),
});

const lockSchema = z.object({
  packages: z.record(z.enum(architectures), z.record(z.string(), lockedPackage)),
  /** The files of the source archive, by name and version of their source package. */
  sources: z.record(z.string(), z.array(lockedFile)),
  /** For each source package of statically linked code, by name: a package with its copyright file. */
  linked: z.record(z.string(), lockedFile),
});

export type LockedFile = z.infer<typeof lockedFile>;
export type LockedPackage = z.infer<typeof lockedPackage>;
export type ProgramLock = z.infer<typeof lockSchema>;

export function readLock(path = lockPath): ProgramLock {
  try {
    return lockSchema.parse(JSON.parse(readFileSync(path, "utf8")));
  } catch (error) {
    throw new Error(
      `failed to read ${path}: ${error instanceof z.ZodError ? z.prettifyError(error) : messageOf(error)}`,
    );
  }
}

/** A component's own package and those of its libraries, by name. */
export function packagesOf(
  lock: ProgramLock,
  architecture: Architecture,
  name: string,
  { libraries = {} }: Component,
): Record<string, LockedPackage> {
  return Object.fromEntries(
    [name, ...Object.keys(libraries)].map((each) => {
      const locked = lock.packages[architecture][each];
      if (!locked) throw new Error(`the lock has no ${each} for ${architecture}: renew it with "npm run lock"`);
      return [each, locked];
    }),
  );
}
