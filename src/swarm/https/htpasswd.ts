/** Parses a secret in the format of htpasswd. HAProxy hashes in its event loop, so only cheap hashes are accepted. Pure. */
import { memoize } from "../../base/collections/memo.ts";

const MAX_BCRYPT_COST = 10;
const MAX_SHA_ROUNDS = 20_000;
/** HAProxy computes each user's hash whenever it loads a configuration. */
const MAX_USERS = 100;
const REMEDY = "create each line with: htpasswd -nB -C 8 USER";

const bcrypt = /^\$2[aby]\$(0[4-9]|[1-3]\d)\$[./A-Za-z0-9]{53}$/;
const sha256Crypt = /^\$5\$(?:rounds=([1-9]\d{3,8})\$)?[./A-Za-z0-9]{1,16}\$[./A-Za-z0-9]{43}$/;
const sha512Crypt = /^\$6\$(?:rounds=([1-9]\d{3,8})\$)?[./A-Za-z0-9]{1,16}\$[./A-Za-z0-9]{86}$/;

export interface PasswordEntry {
  readonly user: string;
  readonly hash: string;
}

function hashProblem(hash: string): string | undefined {
  const cost = bcrypt.exec(hash)?.[1];
  if (cost) return Number(cost) > MAX_BCRYPT_COST ? `has a bcrypt cost above ${MAX_BCRYPT_COST}` : undefined;
  const sha = sha256Crypt.exec(hash) ?? sha512Crypt.exec(hash);
  if (!sha) return "has neither a bcrypt nor a SHA-crypt hash";
  return Number(sha[1]) > MAX_SHA_ROUNDS ? `has more than ${MAX_SHA_ROUNDS} rounds` : undefined;
}

/** Returns the users, or a clause that says what is wrong. It never quotes the input, which may be a plain password. */
export const usersInSecret = memoize((data: Uint8Array): readonly PasswordEntry[] | string => {
  const entries: PasswordEntry[] = [];
  for (const [index, text] of new TextDecoder().decode(data).split("\n").entries()) {
    const line = text.trim();
    if (line === "" || line.startsWith("#")) continue;
    // A third field is a comment.
    const [, user, hash = ""] = /^([^:\p{Cc}\ufffd]{1,255}):([^:]*)/u.exec(line) ?? [];
    if (user === undefined) return `line ${index + 1} is not USER:HASH in UTF-8; ${REMEDY}`;
    const problem = hashProblem(hash);
    if (problem) return `line ${index + 1} ${problem}; ${REMEDY}`;
    if (entries.some((entry) => entry.user === user)) return `line ${index + 1} repeats a user`;
    if (entries.push({ user, hash }) > MAX_USERS) return `it has more than ${MAX_USERS} users`;
  }
  return entries.length > 0 ? entries : `it has no user; ${REMEDY}`;
});
