/**
 * Node's file calls, with types that accept only resolved paths. Modules that handle untrusted trees import them from
 * here, and the linter keeps `node:fs` out of those modules.
 */
import * as fs from "node:fs";
import { promisify } from "node:util";

export { closeSync, constants, fchmodSync, fchownSync, ftruncateSync, futimesSync, writeSync } from "node:fs";
export { fstatSync, readSync } from "node:fs";
export type { Dirent, Stats } from "node:fs";

declare const rawBrand: unique symbol;

/**
 * A path with one character per byte; see `byte-paths.ts`.
 * Ordinary text is not a `Raw`, because `settledPath` keeps only the low byte of each character: "\u012e\u012e" would
 * become "..". Convert it with `rawOf`.
 */
export type Raw = (string & { readonly [rawBrand]: true }) | "" | "/" | ".";

declare const kind: unique symbol;
/** One name in an open directory. It may become a symlink at any time, so only calls that do not follow one take it. */
export type EntryPath = Buffer & { readonly [kind]: "entry" };
/** The link in /proc to an open file. It leads to that file whatever happens to its name. */
export type DescriptorPath = string & { readonly [kind]: "descriptor" };
/** A path without symlinks in a tree that only the daemon can change, such as an image's layer or a build context. */
export type SettledPath = (string | Buffer) & { readonly [kind]: "settled" };

type Unfollowed = EntryPath | SettledPath;
type Followed = DescriptorPath | SettledPath;
type Time = Date | number;

export const readLater = promisify(fs.read);
export const writeLater = promisify(fs.write);

export const lstatExact = (path: Unfollowed) => fs.lstatSync(path, { bigint: true, throwIfNoEntry: false });
export const lstatSync: (path: Unfollowed) => fs.Stats = fs.lstatSync;
export const lstatLater: (path: Unfollowed) => Promise<fs.Stats> = fs.promises.lstat;
export const lstatIfAny = (path: Unfollowed): fs.Stats | undefined => fs.lstatSync(path, { throwIfNoEntry: false });
export const lchownSync: (path: Unfollowed, uid: number, gid: number) => void = fs.lchownSync;
export const lutimesSync: (path: Unfollowed, atime: Time, mtime: Time) => void = fs.lutimesSync;
export const mkdirSync: (path: Unfollowed, mode?: number) => void = fs.mkdirSync;
export const rmdirSync: (path: Unfollowed) => void = fs.rmdirSync;
export const unlinkSync: (path: Unfollowed) => void = fs.unlinkSync;
export const linkSync: (from: Unfollowed, to: Unfollowed) => void = fs.linkSync;
export const renameSync: (from: Unfollowed, to: Unfollowed) => void = fs.renameSync;
export const symlinkSync: (target: string | Buffer, path: Unfollowed) => void = fs.symlinkSync;
/** Returns a symlink's target with one character per byte. */
export const readRawLink = (path: Unfollowed) => fs.readlinkSync(path, "latin1") as Raw;
/** Returns the descriptor of a new file. Fails if the name exists, even as a dangling symlink. */
export const createExclusive = (path: Unfollowed, mode: number): number => fs.openSync(path, "wx", mode);
export const writeExclusive = (path: Unfollowed, data: string | Uint8Array, mode: number): void =>
  fs.writeFileSync(path, data, { mode, flag: "wx" });

export const chmodSync: (path: Followed, mode: number) => void = fs.chmodSync;
export const chownSync: (path: Followed, uid: number, gid: number) => void = fs.chownSync;
export const utimesSync: (path: Followed, atime: Time, mtime: Time) => void = fs.utimesSync;
export const openForReading = (path: Followed): number => fs.openSync(path, "r");
export const statfsLater: (path: Followed) => Promise<fs.StatsFs> = fs.promises.statfs;
export const statfsSync: (path: Followed) => fs.StatsFs = fs.statfsSync;
export const statSync: (path: Followed) => fs.Stats = fs.statSync;
export const existsSync: (path: SettledPath) => boolean = fs.existsSync;
export const mkdirWithParents = (path: SettledPath, mode?: number) => fs.mkdirSync(path, { recursive: true, mode });
/** Fails with EAGAIN, instead of blocking, if a container holds a lease on the file. */
export const openForWriting = (path: SettledPath, mode: number): number =>
  fs.openSync(path, fs.constants.O_WRONLY | fs.constants.O_CREAT | fs.constants.O_NONBLOCK, mode);
export const writeToDescriptor: (fd: number, data: Uint8Array) => void = fs.writeFileSync;
export const createWriteStream: (path: SettledPath, options: { mode: number }) => fs.WriteStream = fs.createWriteStream;
export const readFileSync: (path: SettledPath) => Buffer = fs.readFileSync;
export const copyFileSync: (from: SettledPath, to: SettledPath, flags: number) => void = fs.copyFileSync;
export const copyFileLater: (from: SettledPath, to: SettledPath, flags: number) => Promise<void> = fs.promises.copyFile;
export const createReadStream: (
  path: SettledPath,
  options?: Parameters<typeof fs.createReadStream>[1],
) => fs.ReadStream = fs.createReadStream;

// Listings have one character per byte in their names.
type RawEntry = fs.Dirent & { name: Raw };
const withTypes = { encoding: "latin1", withFileTypes: true } as const;
export const listRawNames = (path: Followed) => fs.promises.readdir(path, "latin1") as Promise<Raw[]>;
export const listRawNamesSync = (path: Followed) => fs.readdirSync(path, "latin1") as Raw[];
export const listRawEntries = (path: Followed) => fs.promises.readdir(path, withTypes) as Promise<RawEntry[]>;
export const listRawEntriesSync = (path: Followed) => fs.readdirSync(path, withTypes) as RawEntry[];
