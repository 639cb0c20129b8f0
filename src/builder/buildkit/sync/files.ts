/** Exposes the directories that a client offers on its session as the builder's `Files`. */
import { invalid } from "../../../base/errors.ts";
import type { DuplexCall } from "../../../base/grpc/grpc-duplex.ts";
import { type Raw, rawOf, rawPath, sliceRaw, splitRaw } from "../../../runtime/paths/byte-paths.ts";
import type { ContextCopies, Files, FileTree } from "../../types.ts";
import type { BuildSession } from "../sessions.ts";
import { ContextCopy } from "./context-copy.ts";
import { type FileStat, receiveFiles } from "./transfer.ts";
import { InputBudget } from "../../../base/budget.ts";

const METHOD = "/moby.filesync.v1.FileSync/DiffCopy";
const MAX_LINKS = 40;

interface FileFilter {
  readonly follow?: readonly string[] | undefined;
  readonly exclude?: readonly string[];
}

/** `name` is "context", "dockerfile" or the client's name for another directory. */
export function sessionFiles(session: BuildSession, name: string, mirrors: ContextCopies): Files {
  const ask = ({ follow, exclude }: FileFilter, signal: AbortSignal): DuplexCall => {
    if (!session.supports(METHOD)) throw invalid("no local sources enabled");
    const metadata = {
      ...listed("dir-name", [name]),
      ...(follow && listed("followpaths", follow)),
      ...(exclude && exclude.length > 0 && listed("exclude-patterns", exclude)),
    };
    return session.channel.call(METHOD, { signal, metadata });
  };
  return {
    async read(path, { limit, signal }) {
      return await readOne(ask({ follow: [path] }, signal), path, limit);
    },
    async open({ only, exclude, signal, onProgress }): Promise<FileTree> {
      const same = JSON.stringify([session.id, name, only, exclude]);
      return await mirrors.share(same, async () => {
        const place = mirrors.take(JSON.stringify([session.sharedKey, name]));
        const mirror = new ContextCopy(place.dir, onProgress);
        try {
          await receiveFiles(ask({ follow: only, exclude }, signal), mirror);
          mirror.finish();
        } catch (error) {
          await mirror.abandon();
          await place[Symbol.asyncDispose]();
          throw error;
        }
        return {
          dir: mirror.files,
          digestOf: (path) => mirror.digestOf(path),
          [Symbol.asyncDispose]: async () => await place[Symbol.asyncDispose](),
        };
      });
    },
  };
}

/**
 * Sends values as raw bytes, which every client accepts. Values that are invalid in a header are URL-encoded, which
 * only newer clients decode.
 */
function listed(key: string, values: readonly string[]): Record<string, readonly string[]> {
  if (!values.some((value) => /\p{Cc}/u.test(value))) return { [key]: values.map(rawOf) };
  return { [key]: values.map((value) => encodeURIComponent(value).replaceAll("%20", "+")), [`${key}-encoded`]: ["1"] };
}

/** Reads one file into memory. The client also lists the entries on the path to it. */
async function readOne(call: DuplexCall, path: string, limit: number): Promise<Buffer | undefined> {
  const files = new Map<Raw, { file: FileStat; id: number }>();
  const pieces: Uint8Array[] = [];
  const budget = new InputBudget(limit, `${path} is too large: the limit is ${limit} bytes`);
  let found = false;
  await receiveFiles(call, {
    onStat(file, id) {
      files.set(file.path, { file, id });
      return false;
    },
    listed() {
      const wanted = follow(files, rawOf(path));
      if (wanted?.file.kind !== "file") return [];
      const { size } = wanted.file;
      if (size > limit) throw invalid(`${path} is too large: ${size} bytes, the limit is ${limit}`);
      found = true;
      return [wanted.id];
    },
    data(_, bytes) {
      budget.spend(bytes.length);
      pieces.push(Buffer.from(bytes));
      return undefined;
    },
    end: () => undefined,
  });
  return found ? Buffer.concat(pieces) : undefined;
}

/** Finds a path in the client's listing, following symbolic links. */
function follow<T extends { file: FileStat }>(files: ReadonlyMap<Raw, T>, path: Raw): T | undefined {
  let rest = splitRaw(path);
  let at: Raw = "";
  for (let links = 0; links <= MAX_LINKS;) {
    const [name, ...after] = rest;
    if (name === undefined) return files.get(at);
    rest = after;
    const next: Raw = sliceRaw(rawPath.join("/", at, name), 1);
    const found = files.get(next)?.file;
    if (found?.kind === "symlink") {
      links++;
      if (found.link.startsWith("/")) at = "";
      rest = [...splitRaw(found.link), ...after];
    } else at = next;
  }
  throw invalid(`too many levels of symbolic links in ${path}`);
}
