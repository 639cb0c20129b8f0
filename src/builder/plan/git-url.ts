/** Parses the URLs of git repositories, with BuildKit's rules and messages. Pure. */
import { invalid } from "../../base/errors.ts";
import { parseBool } from "../../engine/values.ts";

export interface Repository {
  /** Without query and fragment. */
  readonly url: string;
  /** "" for the default branch. */
  readonly ref: string;
  readonly subdir: string;
  /** The commit that `ref` must resolve to, or a prefix of it; "" for any. */
  readonly checksum: string;
  readonly keepGitDir: boolean | undefined;
  readonly submodules: boolean;
}

const switches = ["keep-git-dir", "submodules"];
const texts = ["ref", "tag", "branch", "subdir", "checksum", "commit"];

/**
 * Parses a git URL, recognized by its scheme or a path that ends in ".git". A query and "#ref:directory" may follow.
 * Returns undefined for any other URL.
 */
export function gitOf(text: string): Repository | undefined {
  const [, url = "", search = "", ref = "", subdir = ""] =
    /^([^?#]*)(?:\?([^#]*))?(?:#([^:]*)(?::(.*))?)?$/s.exec(text) ?? [];
  if (!/^(?:git:\/\/|ssh:\/\/|git@)/.test(url) && !/^https?:\/\/[^/]*\/.*\.git$/.test(url)) return undefined;
  const query = new URLSearchParams(search);
  for (const [name, value] of query) {
    const shown = JSON.stringify(name);
    if (!switches.includes(name) && !texts.includes(name)) throw invalid(`unexpected query ${shown}`);
    if (query.getAll(name).length > 1) throw invalid(`query ${shown} has multiple values`);
    if (value === "" && texts.includes(name)) throw invalid(`query ${shown} has no value`);
  }
  if (query.has("tag") && query.has("branch")) throw invalid("branch conflicts with tag");
  const full = (name: string, prefix: string) => {
    const value = query.get(name);
    return value === null || value.startsWith(prefix) ? value : prefix + value;
  };
  const flag = (name: string) => {
    const value = query.get(name);
    const found = value === null ? undefined : value === "" || parseBool(value);
    if (value !== null && found === undefined) throw invalid(`invalid ${name} value: ${JSON.stringify(value)}`);
    return found;
  };
  const wanted = agreed("ref", ref, query.get("ref"), full("tag", "refs/tags/"), full("branch", "refs/heads/"));
  if (wanted.startsWith("-")) throw invalid(`invalid git ref: ${wanted}`);
  return {
    url,
    ref: wanted,
    subdir: agreed("subdir", subdir, query.get("subdir")),
    checksum: agreed("checksum", query.get("checksum"), query.get("commit")),
    keepGitDir: flag("keep-git-dir"),
    submodules: flag("submodules") ?? true,
  };
}

/** Returns the value of an option that can be given in several ways, or "" if unset. Throws if the values conflict. */
export function agreed(name: string, ...values: readonly (string | null)[]): string {
  const [first = "", second] = new Set(values.filter((value) => value !== null).filter(Boolean));
  if (second === undefined) return first;
  throw invalid(`${name} conflicts: ${JSON.stringify(first)} vs ${JSON.stringify(second)}`);
}
