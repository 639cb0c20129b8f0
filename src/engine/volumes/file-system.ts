/** What a volume that is a mount itself has mounted, by its options. */
import { lookup } from "node:dns/promises";
import { isIP } from "node:net";
import { messageOf } from "../../base/errors.ts";
import type { FileSystem } from "../../kernel/mounts/mount-process.ts";

type Options = Readonly<Record<string, string>>;

/** Two commas in a row within a password are one of its characters. */
export const fileSystemOf = ({ type = "", device = "", o = "" }: Options): FileSystem => ({
  type,
  source: device,
  options: o.match(/(?:pass|password2?)=(?:,,|[^,])*|[^,]+/g) ?? [],
});

const addressOf = async (name: string): Promise<string> => (await lookup(name, { order: "ipv4first" })).address;

/** The kernel takes a server by its address only; users name it in `addr=`, or in a share such as //server/music. */
export async function withAddress(wanted: FileSystem, find = addressOf): Promise<FileSystem> {
  const { type, source, options } = wanted;
  if (!["nfs", "nfs4", "cifs", "smb3"].includes(type)) return wanted;
  const others = options.filter((option) => !option.startsWith("addr="));
  const given = options.findLast((option) => option.startsWith("addr="))?.slice("addr=".length);
  const hasIp = options.some((option) => option.startsWith("ip="));
  const name = given ?? (hasIp ? undefined : /^\/\/([^/]+)\//.exec(source)?.[1]);
  if (!name || isIP(name)) return wanted;
  try {
    return { type, source, options: [...others, `addr=${await find(name)}`] };
  } catch (error) {
    throw new Error(`error resolving passed in network volume address: lookup ${name}: ${messageOf(error)}`);
  }
}

/** For messages, which all who see a task's state may read. */
export const withoutPasswords = (options: string): string =>
  options.replace(/(^|,)(pass|password2?|secret)=(?:,,|[^,])*/g, "$1$2=********");
