/** What `docker cp` does in a container's root file system, in whichever process. */
import { constants, lstatSync, readlinkSync, type Stats } from "node:fs";
import type { JobStreams } from "../../base/apart.ts";
import { errnoOf, invalid, notFound } from "../../base/errors.ts";
import { rfc3339Nano } from "../time.ts";
import type { Json } from "../types.ts";
import { type ExtractOptions, extract } from "./extract.ts";
import { openInRoot } from "./rootpath.ts";
import { pack } from "./tar.ts";

/** Each about a directory, or its entry `name`. `shown`: the path in messages. */
export type RootJob = { readonly dir: string; readonly shown: string } & (
  | { readonly kind: "stat"; readonly name: string }
  | { readonly kind: "pack"; readonly name: string }
  | { readonly kind: "extract"; readonly options: ExtractOptions }
);

/** Only `stat` gives something. */
export async function doInRoot(root: string, job: RootJob, { input, output }: JobStreams): Promise<Json> {
  const { dir, shown } = job;
  if (job.kind === "extract") {
    if (!input) throw new Error("there is no archive to unpack");
    await extract(root, dir, input, { ...job.options, shown });
    return {};
  }
  using open = openInRoot(root, dir, { shown });
  if (job.kind === "stat") return statDocument(open.entry(job.name), shown);
  if (!output) throw new Error("there is no place for the archive");
  await pack(open.fd, job.name, output);
  return {};
}

/** Go's os.FileMode of a file: permission bits below, kinds in the high bits. */
function goFileMode(stat: Pick<Stats, "mode">): number {
  const kinds = new Map([
    [constants.S_IFDIR, 2 ** 31],
    [constants.S_IFLNK, 2 ** 27],
    [constants.S_IFBLK, 2 ** 26],
    [constants.S_IFIFO, 2 ** 25],
    [constants.S_IFSOCK, 2 ** 24],
    [constants.S_IFCHR, 2 ** 26 + 2 ** 21],
  ]);
  const special =
    (stat.mode & 0o4000 ? 2 ** 23 : 0) + (stat.mode & 0o2000 ? 2 ** 22 : 0) + (stat.mode & 0o1000 ? 2 ** 20 : 0);
  return (kinds.get(stat.mode & constants.S_IFMT) ?? 0) + special + (stat.mode & 0o777);
}

function statDocument(path: string, shown: string): Json {
  let stat: Stats;
  try {
    stat = lstatSync(path);
  } catch (error) {
    if (errnoOf(error) === "ENOENT") throw notFound(`Could not find the file ${shown}`);
    if (errnoOf(error) === "ENAMETOOLONG") throw invalid(`file name too long: ${shown}`);
    throw error;
  }
  return {
    size: stat.size,
    mode: goFileMode(stat),
    mtime: rfc3339Nano(stat.mtimeMs),
    linkTarget: stat.isSymbolicLink() ? readlinkSync(path) : "",
  };
}
