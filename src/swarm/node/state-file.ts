/** A node's persistent membership state, other than certificates and tasks: `<stateDir>/state.json`. */
import { existsSync, readdirSync, renameSync, rmdirSync } from "node:fs";
import { join } from "node:path";
import * as z from "zod";
import { errnoOf } from "../../base/errors.ts";
import { readFileIfAny, syncDirectory, writeFileAtomic } from "../../base/storage/file.ts";
import { parseDocument } from "../../base/storage/storage-versions.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";

/** Unknown fields from later versions are preserved. */
const schema = z.looseObject({
  /** The "ip:port" on which the manager listens, or would after a promotion. */
  listenAddr: z.string(),
  /** The advertised "host:port". */
  advertiseAddr: z.string(),
  /** The address for overlay traffic. If it is empty, the advertised address is used. */
  dataPathAddr: z.string(),
  /** The advertised address was detected, not given by the user. Earlier versions did not record that. */
  autoAddress: z.boolean().optional(),
  /** Those of the three addresses above that this host has had, without ports. The others are behind NAT. */
  localAddrs: z.array(z.string()).optional(),
  /** The value that `advertiseAddr` had before the host lost that address. */
  previousAddr: z.string().optional(),
  /** The node is reached through WireGuard (`status/nat.ts`). `advertiseAddr` is then its address on its own network. */
  behindNat: z.boolean().optional(),
  /** No manager has reached the node since it joined. */
  unreached: z.boolean().optional(),
  /** The message with which this host was refused because another host has its node identity. */
  duplicate: z.string().optional(),
  /**
   * Set when this manager has signed its own certificate, the one that expires at `notAfter`. `at` is the time of
   * signing, which the backdated certificate does not show. Both are in milliseconds since the epoch.
   */
  selfSigned: z.object({ at: z.number(), notAfter: z.number() }).optional(),
  /** Whether this host runs a manager. A promoted node gets its manager certificate before this is set. */
  manager: z.boolean(),
  /** The managers to reconnect to. */
  remotes: z.array(z.object({ nodeId: z.string(), addr: z.string() })),
  /** A join in progress. It is removed once the certificate is issued. */
  join: z.object({ remoteAddrs: z.array(z.string()), token: z.string(), availability: z.number() }).optional(),
});

export type StoredNode = z.infer<typeof schema>;

const path = (stateDir: string) => join(stateDir, "state.json");
/**
 * A marker file. If it exists without `state.json`, the other files are left over from an unfinished init or leave, and
 * may be deleted.
 */
const DISPOSABLE = "disposable";

export const isDisposable = (stateDir: string): boolean => existsSync(join(stateDir, DISPOSABLE));

/** Marks an empty state directory as disposable. Files written afterwards count only once `writeState` commits them. */
export function beginState(stateDir: string): void {
  writeFileAtomic(join(stateDir, DISPOSABLE), "");
}

/** Undefined if this host is not in a swarm. Throws if the file cannot be parsed. */
export function readState(stateDir: string): StoredNode | undefined {
  const text = readFileIfAny(path(stateDir));
  return text === undefined ? undefined : schema.parse(parseDocument("membership", text));
}

export function writeState(stateDir: string, state: StoredNode): void {
  writeFileAtomic(path(stateDir), `${JSON.stringify(state, null, 2)}\n`);
  if (!isDisposable(stateDir)) return;
  removeTree(join(stateDir, DISPOSABLE));
  syncDirectory(stateDir);
}

/** Deletes all swarm state of this host. Throws if some files cannot be removed; they are ignored afterwards. */
export function clearState(stateDir: string): void {
  if (!existsSync(stateDir)) return;
  // A single rename ends the membership and marks the other files as disposable. It works even on a full disk.
  if (existsSync(path(stateDir))) renameSync(path(stateDir), join(stateDir, DISPOSABLE));
  syncDirectory(stateDir);
  for (const name of readdirSync(stateDir)) if (name !== DISPOSABLE) removeTree(join(stateDir, name));
  syncDirectory(stateDir);
  removeTree(join(stateDir, DISPOSABLE));
  try {
    rmdirSync(stateDir);
  } catch (error) {
    // The directory may be a mount point.
    if (errnoOf(error) !== "EBUSY") throw error;
  }
}
