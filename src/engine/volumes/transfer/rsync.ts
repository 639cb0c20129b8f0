/** Builds the rsync arguments for both sides of a volume transfer, and finds a suitable rsync on this host. */
import { execFile } from "node:child_process";
import { realpathSync } from "node:fs";
import { constants } from "node:os";
import { promisify } from "node:util";
import { locateProgram } from "../../../base/process/programs.ts";

/** Paths in the sandbox. */
export const VOLUME_PATH = "/volume";
export const CONFIG_PATH = "/rsyncd.conf";

/**
 * The target's rsyncd.conf. Host and user name lookups are off, because the sandbox has no network or user database.
 */
export const RECEIVER_CONFIG = `reverse lookup = no
log file = /dev/null
[volume]
path = ${VOLUME_PATH}
use chroot = yes
munge symlinks = no
numeric ids = yes
read only = no
write only = yes
uid = 0
gid = 0
`;

/** If its standard input is a socket, the rsync daemon serves only that connection. */
export const receiverArguments = ["--daemon", `--config=${CONFIG_PATH}`];

/**
 * A stand-in for ssh that connects rsync to the socket at descriptor 3, and exits when either side closes. The
 * background shell must not keep rsync's input open, or rsync would never notice a lost connection. RSYNC_CONNECT_PROG
 * is no alternative, because it needs a loopback interface.
 */
const REMOTE_SHELL = "sh -c 'exec 4<&0 2>/dev/null; { exec >&3; cat <&4; kill $$; } & exec cat <&3'";

export function senderArguments({ isDryRun, byChecksum }: { isDryRun: boolean; byChecksum: boolean }): string[] {
  return [
    // The second X also copies rsync's own extended attributes, which a volume that holds rsync backups may have.
    "-aHAXXS",
    // SELinux labels are specific to a host. Any attribute filter disables rsync's default filter for `system.*`, so
    // that one is repeated here.
    "--filter=-x security.selinux",
    "--filter=-x system.*",
    "--numeric-ids",
    "--modify-window=-1",
    "--delete",
    "--inplace",
    `--rsh=${REMOTE_SHELL}`,
    "--blocking-io",
    ...(byChecksum ? ["--checksum"] : []),
    ...(isDryRun ? ["--dry-run", "--itemize-changes"] : []),
    `${VOLUME_PATH}/`,
    "target::volume/",
  ];
}

const PARTIAL_TRANSFER = 23;
const VANISHED_FILES = 24;
const { EINVAL, EISDIR, ELOOP, ENODATA, ENOENT, ENOTDIR } = constants.errno;
/** The errors from reading a file that has just been removed, truncated or replaced with another type of file. */
const changeErrors = new Set([EINVAL, EISDIR, ELOOP, ENODATA, ENOENT, ENOTDIR]);

/**
 * Whether rsync failed only because files changed while it read them. A false positive loses no data, because the final
 * pass tolerates no failure.
 */
export function isCausedByChanges(status: number | null, errors: string): boolean {
  const numbers = [...errors.matchAll(/^rsync: .* \((\d+)\)$/gm)].map(([, number]) => Number(number));
  return (
    status === VANISHED_FILES || (status === PARTIAL_TRANSFER && numbers.every((errno) => changeErrors.has(errno)))
  );
}

/**
 * Checks the output of `rsync --version`. Version 3.2 is needed for nanosecond times and for sparse files with
 * `--inplace`.
 */
export function isCapable(version: string): boolean {
  const [, major = 0, minor = 0] = /version v?(\d+)\.(\d+)/.exec(version)?.map(Number) ?? [];
  const capabilities = version.split(/\s*[,\n]\s*/);
  const isRecent = major > 3 || (major === 3 && minor >= 2);
  return isRecent && ["ACLs", "xattrs", "hardlinks", "symtimes"].every((name) => capabilities.includes(name));
}

let working: string | undefined;

/** Returns the real path of an rsync that can preserve all file metadata, or undefined if this host has none. */
export async function findRsync(): Promise<string | undefined> {
  const path = locateProgram("rsync");
  if (path === undefined) return undefined;
  if (path !== working) {
    const result = await promisify(execFile)(path, ["--version"], { timeout: 30_000 }).catch(() => undefined);
    if (!isCapable(result?.stdout ?? "")) return undefined;
    working = path;
  }
  return realpathSync(path);
}
