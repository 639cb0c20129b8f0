/**
 * A node's certificate files in `<stateDir>/certificates`: `swarm-root-ca.crt`, `swarm-node.crt` and `swarm-node.key`.
 *
 * On a manager the key file also contains the data keys that encrypt the store. With autolock, its whole content is
 * encrypted with the unlock key. The keys share one file so that they change atomically.
 *
 * A new key's certificate is first staged in `.swarm-node.crt`, as in Docker. Replacing the key file commits both.
 */
import { existsSync, renameSync } from "node:fs";
import { join } from "node:path";
import { unavailable } from "../../base/errors.ts";
import { readFileIfAny, writeFileAtomic } from "../../base/storage/file.ts";
import { type Identity, identityOf, keyMatches, MANAGER_OU } from "./certificates.ts";
import { decryptAtRest, encryptAtRest } from "./encryption-at-rest.ts";

/** Paths of the certificate files below the swarm's state directory. */
export function certificatePaths(stateDir: string): { root: string; cert: string; key: string } {
  const dir = join(stateDir, "certificates");
  return {
    root: join(dir, "swarm-root-ca.crt"),
    cert: join(dir, "swarm-node.crt"),
    key: join(dir, "swarm-node.key"),
  };
}

/** A node's credentials as they are on disk. All PEM. */
export interface NodeCredentials {
  readonly rootPem: string;
  readonly certPem: string;
  readonly keyPem: string;
  readonly identity: Identity;
  /** On managers, the keys that encrypt the store's values. */
  readonly dataKeys: readonly DataKey[];
}

/** A key that encrypts the store's values. */
export interface DataKey {
  /** The number of rotations before this key; 0 is the swarm's first key. */
  readonly generation: number;
  readonly key: Uint8Array;
}

/** The keys are encrypted and the unlock key is not known. */
export class Locked extends Error {
  override readonly name = "Locked";
}

/** The unlock keys by state directory. They exist only in this process's memory. */
const held = new Map<string, Uint8Array>();

/** The key that encrypts this directory's keys; undefined if they are unencrypted. */
export const heldUnlockKey = (stateDir: string): Uint8Array | undefined => held.get(stateDir);

interface Keys {
  readonly keyPem: string;
  readonly dataKeys: readonly DataKey[];
}

const CONTEXT = "swarm-node.key";
/** Matches a data key's PEM block. Generation 0 has no number, as in files from before key rotation existed. */
const dataKey = /-----BEGIN SKEIN DATA KEY(?: (\d+))?-----\n([\s\S]+?)\n-----END SKEIN DATA KEY(?: \d+)?-----\n/g;
const lockedPattern = /-----BEGIN SKEIN LOCKED KEYS-----\n([\s\S]+?)\n-----END SKEIN LOCKED KEYS-----\n/;
const block = (label: string, bytes: Uint8Array) =>
  `-----BEGIN ${label}-----\n${Buffer.from(bytes).toString("base64")}\n-----END ${label}-----\n`;

export const hasLockedKeys = (stateDir: string): boolean =>
  lockedPattern.test(readFileIfAny(certificatePaths(stateDir).key) ?? "");

function readKeys(stateDir: string, unlockKey = held.get(stateDir)): Keys | undefined {
  const text = readFileIfAny(certificatePaths(stateDir).key);
  const locked = text && lockedPattern.exec(text)?.[1];
  if (text === undefined || !locked) return text === undefined ? undefined : parseKeys(text);
  if (!unlockKey) throw new Locked("the swarm's keys are locked");
  return parseKeys(Buffer.from(decryptAtRest(unlockKey, Buffer.from(locked, "base64"), CONTEXT)).toString("utf8"));
}

function parseKeys(text: string): Keys {
  const dataKeys = [...text.matchAll(dataKey)].map(([, generation, key]) => {
    return { generation: Number(generation ?? 0), key: Buffer.from(key ?? "", "base64") };
  });
  return { keyPem: text.replace(dataKey, ""), dataKeys };
}

function writeKeys(stateDir: string, { dataKeys, keyPem }: Keys, unlockKey: Uint8Array | undefined): void {
  const blocks = dataKeys.map(({ generation, key }) => {
    return block(generation === 0 ? "SKEIN DATA KEY" : `SKEIN DATA KEY ${generation}`, key);
  });
  const plain = keyPem + blocks.join("");
  const text = unlockKey ? block("SKEIN LOCKED KEYS", encryptAtRest(unlockKey, Buffer.from(plain), CONTEXT)) : plain;
  writeFileAtomic(certificatePaths(stateDir).key, text, 0o600);
  if (unlockKey) held.set(stateDir, unlockKey);
  else held.delete(stateDir);
}

const stagedPath = (stateDir: string) => join(stateDir, "certificates", ".swarm-node.crt");

/** The staged certificate, if its key has been written. */
function committedCertificate(stateDir: string): string | undefined {
  const certPem = readFileIfAny(stagedPath(stateDir));
  const keyPem = certPem && readKeys(stateDir)?.keyPem;
  return keyPem && keyMatches(certPem, keyPem) ? certPem : undefined;
}

/** Moves a committed certificate into place. Readers find it either way, so this needs no fsync. */
export function finishRenewal(stateDir: string): void {
  if (committedCertificate(stateDir)) renameSync(stagedPath(stateDir), certificatePaths(stateDir).cert);
}

/** Reads the credentials; undefined when this node has none. Throws `Locked`. */
export function readCredentials(stateDir: string): NodeCredentials | undefined {
  const credentials = readUncheckedCredentials(stateDir);
  if (!credentials || keyMatches(credentials.certPem, credentials.keyPem)) return credentials;
  const paths = certificatePaths(stateDir);
  throw unavailable(`${paths.key} does not belong to ${paths.cert}`);
}

/** Like `readCredentials`, but the certificate may be that of an earlier key. */
export function readUncheckedCredentials(stateDir: string): NodeCredentials | undefined {
  const paths = certificatePaths(stateDir);
  const rootPem = readFileIfAny(paths.root);
  const certPem = committedCertificate(stateDir) ?? readFileIfAny(paths.cert);
  const keys = readKeys(stateDir);
  if (rootPem === undefined || certPem === undefined || keys === undefined) return undefined;
  const { dataKeys, keyPem } = keys;
  return { rootPem, certPem, keyPem, identity: identityOf(certPem), dataKeys };
}

/** While this file exists, no user has seen the swarm's current unlock key. See `unlock-key-delivery.ts`. */
export const unreadKeyMarker = (stateDir: string): string => join(stateDir, "unlock-key-unread");

/**
 * Writes the given files, each atomically. A key and its certificate change together. Locked keys stay locked.
 * `unlockKey` is the swarm's current one: the keys are locked with it in the same write, unless no user has seen it.
 */
export function writeCredentials(
  stateDir: string,
  what: Partial<Omit<NodeCredentials, "identity">> & { readonly unlockKey?: Uint8Array | undefined },
): void {
  const paths = certificatePaths(stateDir);
  if (what.rootPem !== undefined) writeFileAtomic(paths.root, what.rootPem, 0o644);
  if (what.certPem !== undefined) {
    finishRenewal(stateDir);
    writeFileAtomic(stagedPath(stateDir), what.certPem, 0o644);
  }
  if (what.keyPem !== undefined || what.dataKeys !== undefined) {
    const last = readKeys(stateDir);
    const keyPem = what.keyPem ?? last?.keyPem ?? "";
    const unlockKey = what.unlockKey && !existsSync(unreadKeyMarker(stateDir)) ? what.unlockKey : held.get(stateDir);
    writeKeys(stateDir, { keyPem, dataKeys: what.dataKeys ?? last?.dataKeys ?? [] }, unlockKey);
  }
  if (what.certPem !== undefined) renameSync(stagedPath(stateDir), paths.cert);
}

/** Tries an unlock key and caches it if it is correct. Returns false otherwise. */
export function unlockKeys(stateDir: string, unlockKey: Uint8Array): boolean {
  try {
    readKeys(stateDir, unlockKey);
  } catch {
    return false;
  }
  held.set(stateDir, unlockKey);
  return true;
}

/** Re-encrypts the keys with another unlock key, or stores them unencrypted if it is undefined. */
export function lockKeysWith(stateDir: string, unlockKey: Uint8Array | undefined): void {
  const keys = readKeys(stateDir);
  if (keys) writeKeys(stateDir, keys, unlockKey);
  else if (unlockKey) held.set(stateDir, unlockKey);
  else held.delete(stateDir);
}

/** Deletes the data keys. The node's key is unlocked once its certificate is no longer a manager's. */
export function forgetDataKeys(stateDir: string): void {
  const credentials = readUncheckedCredentials(stateDir);
  if (!credentials) return;
  const unlockKey = credentials.identity.ou === MANAGER_OU ? held.get(stateDir) : undefined;
  writeKeys(stateDir, { keyPem: credentials.keyPem, dataKeys: [] }, unlockKey);
}

/** Drops the unlock key from memory when the directory is removed or closed. */
export function forgetUnlockKey(stateDir: string): void {
  held.delete(stateDir);
}
