/**
 * The users file: a YAML file that assigns roles to users and groups. It is reloaded when it changes, so removing a
 * user ends that user's sessions.
 */
import { readFileSync, statSync, unwatchFile, watchFile } from "node:fs";
import { parse } from "yaml";
import { z } from "zod";
import { invalid, messageOf } from "../../base/errors.ts";
import { type Role, roles } from "../roles.ts";
import { parseHash } from "./passwords.ts";

const aliases = new Map<unknown, Role>([
  ["look", "viewer"],
  ["own", "admin"],
]);
const role = z.preprocess(
  (name) => aliases.get(name) ?? name,
  z.enum(roles, { error: `expected one of ${roles.join(", ")}` }),
);
const hash = z.string().refine((text) => parseHash(text) !== undefined, {
  message: "expected a hash from skein console password",
});

/** In YAML, a key whose last entry was deleted is null. */
const entries = <T extends z.ZodType>(entry: T) => z.preprocess((map) => map ?? {}, z.record(z.string().min(1), entry));

const usersFile = z.strictObject({
  users: entries(z.strictObject({ role, password: hash.optional() })),
  /** Roles by the identity provider's group names. */
  groups: entries(role),
  oidc: z
    .strictObject({
      issuer: z.url({ protocol: /^https?$/ }),
      client: z.string().min(1),
      secret: z.string().min(1).optional(),
      /** How the secret is sent to the provider. Detected if it is not set. */
      authentication: z.enum(["client_secret_basic", "client_secret_post"]).optional(),
      scope: z.string().default("openid email profile"),
      /** The claim that lists the groups. */
      groups: z.string().default("groups"),
      /** The provider's name on the sign-in button. */
      name: z.string().optional(),
    })
    .optional(),
});

export type UsersFile = z.infer<typeof usersFile>;
export type OidcSettings = NonNullable<UsersFile["oidc"]>;

/** A reloaded file may have no user left, but must not be empty, as it is while it is being written. */
export function parseUsers(text: string, path: string, isReload = false): UsersFile {
  let value: unknown;
  try {
    value = parse(text);
  } catch (error) {
    throw invalid(`${path}: ${messageOf(error)}`);
  }
  const { data, error } = usersFile.safeParse(value ?? {});
  if (!data) {
    const [first] = error.issues;
    throw invalid(`${path}: ${first?.path.join(".") || "the file"}: ${first?.message}`);
  }
  const locals = Object.values(data.users).filter(({ password }) => password !== undefined);
  if (!data.oidc && locals.length === 0 && !(isReload && value))
    throw invalid(`${path}: no user can sign in, because the file has neither oidc nor passwords`);
  return data;
}

/** The identity that a user proved at sign-in. */
export type TeamIdentity =
  | {
      readonly by: "password";
      readonly name: string;
      /** The hash that the password matched. The identity is valid only while the users file has that hash. */
      readonly hash: string;
    }
  | {
      readonly by: "oidc";
      readonly name: string;
      /** The names that the provider vouches for: the subject and a verified email address. */
      readonly names: readonly string[];
      readonly groups: readonly string[];
    };

/** Returns the highest role of an identity, if any. An account with a password never matches an OIDC identity. */
export function roleIn({ groups, oidc, users }: UsersFile, identity: TeamIdentity): Role | undefined {
  const own = (name: string) => (Object.hasOwn(users, name) ? users[name] : undefined);
  if (identity.by === "password") {
    const user = own(identity.name);
    return user?.password === identity.hash ? user.role : undefined;
  }
  if (!oidc) return undefined;
  const named = identity.names.flatMap((name) => {
    const user = own(name);
    return user && user.password === undefined ? [user.role] : [];
  });
  const grouped = identity.groups.flatMap((name) => (Object.hasOwn(groups, name) ? (groups[name] ?? []) : []));
  return [...named, ...grouped].sort((a, b) => roles.indexOf(b) - roles.indexOf(a))[0];
}

/** A mistake in one entry must not keep access for those that were removed in the same edit. An empty file is being written. */
function withoutRemoved(file: UsersFile, text: string): UsersFile {
  const words = new Set(text.replace(/^\s*#.*/gm, "").split(/[\s"':,{}]+/));
  const isNamed = (name: string) => name.split(/[\s:]+/).every((word) => words.has(word));
  const named = <T>(byName: Record<string, T>) =>
    Object.fromEntries(Object.entries(byName).filter(([name]) => isNamed(name)));
  return text.trim() === "" ? file : { ...file, users: named(file.users), groups: named(file.groups) };
}

const WATCH_INTERVAL_MS = 250;

/** The current users file. If a reload fails, the error is logged and the previous version stays in effect for those whom the file still names. */
export class Users {
  readonly #path: string;
  readonly #warn: (text: string) => void;
  #file: UsersFile;
  #seen = "";
  #onChange = (_file: UsersFile) => {};

  constructor(path: string, warn: (text: string) => void) {
    this.#path = path;
    this.#warn = warn;
    this.#seen = this.#stamp();
    this.#file = parseUsers(readFileSync(path, "utf8"), path);
  }

  #stamp(): string {
    const { ino, mtimeMs, size } = statSync(this.#path);
    return `${ino}/${mtimeMs}/${size}`;
  }

  get file(): UsersFile {
    this.reload();
    return this.#file;
  }

  /** Calls the listener with each new version, until the returned function is called. */
  watch(listener: (file: UsersFile) => void): () => void {
    this.#onChange = listener;
    const reload = () => this.reload();
    // Unlike `fs.watch`, this follows a file that an editor replaces.
    watchFile(this.#path, { interval: WATCH_INTERVAL_MS, persistent: false }, reload);
    return () => unwatchFile(this.#path, reload);
  }

  /** Reads the file if it has changed. */
  reload(): void {
    try {
      const stamp = this.#stamp();
      if (stamp === this.#seen) return;
      this.#seen = stamp;
      const text = readFileSync(this.#path, "utf8");
      try {
        this.#file = parseUsers(text, this.#path, true);
      } catch (error) {
        this.#file = withoutRemoved(this.#file, text);
        throw error;
      } finally {
        this.#onChange(this.#file);
      }
    } catch (error) {
      const why = messageOf(error);
      if (this.#seen !== why) this.#warn(`failed to reload the users file; using the previous version: ${why}`);
      this.#seen = why;
    }
  }
}
