/**
 * Hashes and verifies the passwords of local accounts with scrypt. Checks are serialized, because each is costly in
 * memory and CPU.
 */
import { randomBytes, type ScryptOptions, scrypt, timingSafeEqual } from "node:crypto";
import { invalid, SkeinError } from "../../base/errors.ts";

/** OWASP's parameters for 64 MiB. */
const LOG_N = 16;
const BLOCK = 8;
const PARALLEL = 2;
const LENGTH = 32;
/** The memory limit for the scrypt parameters of a stored hash. */
const MAX_MEMORY = 256 << 20;
export const MIN_PASSWORD = 12;
const MAX_PASSWORD = 1_024;
const MAX_WAITING = 16;

function derive(password: string, salt: Buffer, options: ScryptOptions): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    // Normalize Unicode, because another machine may encode the same characters as different code points.
    scrypt(password.normalize("NFKC"), salt, LENGTH, options, (error, key) => (error ? reject(error) : resolve(key)));
  });
}

const optionsOf = (logN: number, r: number, p: number): ScryptOptions => ({
  N: 2 ** logN,
  r,
  p,
  maxmem: 128 * 2 ** logN * r + (1 << 20) * r * p,
});

const plain = (data: Buffer) => data.toString("base64").replace(/=+$/, "");

/** Returns the hash for the users file, in the form "$scrypt$ln=16,r=8,p=2$SALT$HASH". */
export async function hashPassword(password: string, logN = LOG_N, p = PARALLEL): Promise<string> {
  if (password.length < MIN_PASSWORD) throw invalid(`a password must have at least ${MIN_PASSWORD} characters`);
  if (password.length > MAX_PASSWORD) throw invalid(`a password must have at most ${MAX_PASSWORD} characters`);
  const salt = randomBytes(16);
  const hash = await derive(password, salt, optionsOf(logN, BLOCK, p));
  return `$scrypt$ln=${logN},r=${BLOCK},p=${p}$${plain(salt)}$${plain(hash)}`;
}

interface Hashed {
  readonly salt: Buffer;
  readonly hash: Buffer;
  readonly options: ScryptOptions;
}

export function parseHash(text: string): Hashed | undefined {
  const [, logN, r, p, salt = "", hash = ""] =
    /^\$scrypt\$ln=(\d{1,2}),r=(\d{1,2}),p=(\d{1,2})\$([\w+/]{16,})\$([\w+/]{43})$/.exec(text) ?? [];
  const options = optionsOf(Number(logN), Number(r), Number(p));
  if (!hash || Number(logN) < 14 || Number(r) < 1 || Number(p) < 1 || Number(options.maxmem) > MAX_MEMORY)
    return undefined;
  return { salt: Buffer.from(salt, "base64"), hash: Buffer.from(hash, "base64"), options };
}

export class PasswordCheck {
  #last: Promise<unknown> = Promise.resolve();
  #waiting = 0;

  /**
   * Verifies a password against the hash `known`. For an unknown user it hashes against `other`, so that timing does
   * not reveal which users exist.
   */
  async verify(password: string, known: string | undefined, other: string): Promise<boolean> {
    const hashed = parseHash(known ?? other);
    if (!hashed) return false;
    if (this.#waiting >= MAX_WAITING) {
      throw new SkeinError("unavailable", "too many concurrent sign-ins; try again in a moment");
    }
    this.#waiting++;
    const { hash, options, salt } = hashed;
    const mine = this.#last.then(() => derive(password.slice(0, MAX_PASSWORD), salt, options));
    this.#last = mine.catch(() => {});
    try {
      return timingSafeEqual(await mine, hash) && known !== undefined;
    } finally {
      this.#waiting--;
    }
  }
}
