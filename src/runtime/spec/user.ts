/** Resolves "user[:group]" to numeric ids with the container's /etc/passwd and /etc/group. Pure. */
import { invalid } from "../../base/errors.ts";
import { pushAll } from "../../base/collections/list.ts";
import type { OciUser } from "./oci.ts";

interface Account {
  name: string;
  uid: number;
  gid: number;
  home: string;
}

interface Group {
  name: string;
  gid: number;
  /** The members' names in the form ",alice,bob,", so that a substring search finds whole names. */
  members: string;
}

const MAX_ID = 2 ** 31 - 1;
const MAX_LINES = 100_000;
const MAX_FIELDS = 7;

/**
 * Splits /etc/passwd or /etc/group into rows of fields. The size is limited, because the container controls these files
 * and each of its health checks may read them.
 */
export function accountRows(text: string): string[][] {
  const lines = text.split("\n", MAX_LINES + 1);
  if (lines.length > MAX_LINES) throw invalid(`/etc/passwd and /etc/group must have fewer than ${MAX_LINES} lines`);
  return lines.filter((line) => line && !line.startsWith("#")).map((line) => line.split(":", MAX_FIELDS));
}

const number = (text: string | undefined): number => (text && /^\d+$/.test(text) ? Number(text) : Number.NaN);

/** Like Go's Atoi, which Docker uses, this accepts a sign. */
const requestedId = (text: string): number | undefined => (/^[+-]?\d+$/.test(text) ? Number(text) : undefined);

function accounts(passwd: string): Account[] {
  return accountRows(passwd)
    .map(([name = "", , uid, gid, , home = "/"]) => ({ name, uid: number(uid), gid: number(gid), home }))
    .filter((account) => account.name && !Number.isNaN(account.uid));
}

function groups(group: string): Group[] {
  return accountRows(group)
    .map(([name = "", , gid, members = ""]) => ({ name, gid: number(gid), members: `,${members},` }))
    .filter((entry) => entry.name && !Number.isNaN(entry.gid));
}

export interface ResolvedUser extends OciUser {
  readonly home: string;
}

/**
 * A number is always an ID, whatever names the files have. An unknown ID gets group 0; an unknown name is an error.
 * Supplementary groups come from the group file unless a group is given.
 */
export function resolveUser(
  user: string,
  extraGroups: readonly string[],
  files: { passwd: string; group: string },
): ResolvedUser {
  const [userPart = "", groupPart = ""] = user.split(":", 2);
  const known = accounts(files.passwd);
  const knownGroups = groups(files.group);
  const wanted = userPart || "0";
  const id = requestedId(wanted);
  const account = known.find(({ name, uid }) => (id === undefined ? name === wanted : uid === id));
  const uid = id ?? account?.uid ?? Number.NaN;
  if (Number.isNaN(uid)) throw invalid(`unable to find user ${userPart}: no matching entries in passwd file`);
  checkRange(uid);

  let gid = account?.gid ?? 0;
  let additional: number[] = [];
  if (groupPart) gid = groupId(groupPart, knownGroups);
  else if (account) {
    additional = knownGroups.filter((g) => g.gid !== gid && g.members.includes(`,${account.name},`)).map((g) => g.gid);
  }
  pushAll(
    additional,
    extraGroups.map((group) => groupId(group, knownGroups)),
  );
  // As in Docker, the process's own group is among its supplementary ones.
  const all = [...new Set([gid, ...additional])];
  return { uid, gid, additionalGids: all, home: account?.home || "/" };
}

function groupId(wanted: string, known: readonly Group[]): number {
  const gid = requestedId(wanted) ?? known.find((g) => g.name === wanted)?.gid ?? Number.NaN;
  if (Number.isNaN(gid)) throw invalid(`unable to find group ${wanted}: no matching entries in group file`);
  checkRange(gid);
  return gid;
}

function checkRange(id: number): void {
  if (id < 0 || id > MAX_ID) throw invalid("uids and gids must be in range 0-2147483647");
}
