/** Derives the file system to mount from a volume's `type`, `device` and `o` options. */
import { lookup } from "node:dns/promises";
import { isIP } from "node:net";
import { messageOf } from "../../base/errors.ts";
import type { FileSystem } from "../../kernel/mounts/mount-process.ts";

type Options = Readonly<Record<string, string>>;

/** In a password, two consecutive commas stand for a literal comma. */
export const fileSystemOf = ({ type = "", device = "", o = "" }: Options): FileSystem => ({
  type,
  source: device,
  options: o.match(/(?:pass|password2?)=(?:,,|[^,])*|[^,]+/g) ?? [],
});

const addressOf = async (name: string): Promise<string> => (await lookup(name, { order: "ipv4first" })).address;

/**
 * Resolves the server name in `addr=` or in a share such as //server/music, because the kernel accepts only an IP
 * address.
 */
export async function withAddress(fileSystem: FileSystem, find = addressOf): Promise<FileSystem> {
  const { type, source, options } = fileSystem;
  if (!["nfs", "nfs4", "cifs", "smb3"].includes(type)) return fileSystem;
  const others = options.filter((option) => !option.startsWith("addr="));
  const given = options.findLast((option) => option.startsWith("addr="))?.slice("addr=".length);
  const hasIp = options.some((option) => option.startsWith("ip="));
  const name = given ?? (hasIp ? undefined : /^\/\/([^/]+)\//.exec(source)?.[1]);
  if (!name || isIP(name)) return fileSystem;
  try {
    return { type, source, options: [...others, `addr=${await find(name)}`] };
  } catch (error) {
    throw new Error(`error resolving passed in network volume address: lookup ${name}: ${messageOf(error)}`);
  }
}

/** Masks passwords for error messages, which anyone who can see a task's status can read. */
export const withoutPasswords = (options: string): string =>
  options.replace(/(^|,)(pass|password2?|secret)=(?:,,|[^,])*/g, "$1$2=********");
