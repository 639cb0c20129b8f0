/** The routes with which `skein deploy` examines and fills the paths that a project's services mount on a node. */
import { posix } from "node:path";
import { PassThrough } from "node:stream";
import { finished } from "node:stream/promises";
import { invalid, messageOf } from "../base/errors.ts";
import { bool, list, str, struct } from "../base/go-json.ts";
import { type PathSummary, summarizePath } from "../base/storage/path-summary.ts";
import { receiveHostCopy } from "../engine/files/host-copy.ts";
import { json } from "./http/reply.ts";
import { type ApiRoute, remoteRoute } from "./http/router.ts";

const summaryRequest = struct({ paths: list(struct({ path: str, withFiles: bool })) });

export const hostPathRoutes: ApiRoute[] = [
  // What is at these paths of the host, in the same order. With `withFiles`, a summary has the digests of small files.
  remoteRoute("POST", "/skein/v1/paths/summaries", async (request) => {
    const { paths } = await request.json(summaryRequest);
    if (!paths.every(({ path }) => posix.isAbsolute(path))) throw invalid("every path must be absolute");
    const summaries: PathSummary[] = [];
    for (const { path, withFiles } of paths) {
      summaries.push(
        await summarizePath(path, withFiles).catch((error) => {
          throw invalid(`failed to examine ${path}: ${messageOf(error)}`);
        }),
      );
    }
    return json({ summaries });
  }),
  // Puts the entry `content` of a tar archive at the path `root`/`below`. The archive's last entry is named `complete`.
  // With `replace`, what was there moves to `keptAt`; otherwise the path must be missing or an empty directory.
  remoteRoute("PUT", "/skein/v1/paths/content", async ({ query, body }) => {
    const copy = { root: query.string("root"), below: query.string("below"), replace: query.bool("replace") };
    const archive = body.pipe(new PassThrough().on("error", () => {}));
    const received = finished(body).catch((error) => void archive.destroy(error));
    try {
      return json({ keptAt: await receiveHostCopy(copy, archive) });
    } catch (error) {
      // A client that is still sending would get a broken pipe instead of the reason.
      body.unpipe(archive).resume();
      await received;
      throw error;
    }
  }),
];
