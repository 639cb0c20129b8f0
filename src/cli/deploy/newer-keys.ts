/**
 * Lets any Compose read the keys that the specification has gained since 2.40, the bundled version. In a copy of the
 * file, each becomes an extension, and jobs become services. Compose then merges and resolves them as usual, and
 * `restoreNewerKeys` gives its output the form of Compose 5.8. Only keys are replaced, so every value keeps its text.
 */
import { dirname, resolve } from "node:path";
import {
  type Document,
  isAlias,
  isMap,
  isNode,
  isScalar,
  isSeq,
  type Node,
  parseAllDocuments,
  type Scalar,
  visit,
} from "yaml";
import { isObject, valueAt } from "../../base/collections/object.ts";
import { invalid } from "../../base/errors.ts";

/** Their paths within a service or a job. `*` stands for any name. */
const newerKeys = ["triggers", "umask", "pre_start", "build.no_cache_filter", "networks.*.use_service_name_alias"].map(
  (path) => path.split("."),
);
const mayHaveNewerKeys = new RegExp(["include", "jobs", ...newerKeys.map((path) => path.at(-1))].join("|"));
const extensionOf = (key: string) => `x-skein-${key}`;
/** In JSON, no space need follow the colon, which only a quoted key allows. */
const extensionKey = (key: string) => JSON.stringify(extensionOf(key));

interface Entry {
  readonly key: Scalar;
  readonly name: string;
  readonly value: unknown;
}

/** Returns a function that lists a mapping's entries, also those behind aliases and merge keys. */
function entryReader(document: Document): (node: unknown) => Entry[] {
  const anchors = new Map<string, Node>();
  const targets = new Map<unknown, Node | undefined>();
  visit(document, (_key, node) => {
    if (isAlias(node)) targets.set(node, anchors.get(node.source));
    else if (isNode(node) && node.anchor) anchors.set(node.anchor, node);
  });
  const entriesOf = (given: unknown, seen: Set<unknown>): Entry[] => {
    const node = targets.get(given) ?? given;
    if (seen.has(node)) return [];
    seen.add(node);
    if (isSeq(node)) return node.items.flatMap((item) => entriesOf(item, seen));
    return (isMap(node) ? node.items : []).flatMap(({ key, value }) => {
      if (!isScalar(key)) return [];
      return key.source === "<<" ? entriesOf(value, seen) : { key, name: String(key.value), value };
    });
  };
  return (node) => entriesOf(node, new Set());
}

type Replacements = Map<Node, string>;

function replaced(text: string, replacements: Replacements, start = 0, end = text.length): string {
  const spans = [...replacements].map(([{ range }, next]) => ({ from: range?.[0] ?? 0, to: range?.[1] ?? 0, next }));
  let result = "";
  let at = start;
  for (const { from, to, next } of spans.sort((a, b) => a.from - b.from)) {
    if (from < at || to > end) continue;
    result += text.slice(at, from) + next + (text[to - 1] === "\n" ? "\n" : "");
    at = to;
  }
  return result + text.slice(at, end);
}

export class NewerKeyFiles {
  readonly jobs = new Set<string>();
  /** The original path of each copy. */
  readonly originals = new Map<string, string>();
  readonly #services = new Set<string>();
  readonly #read: (path: string) => string | undefined;
  readonly #write: (text: string) => string;

  constructor(read: (path: string) => string | undefined, write: (text: string) => string) {
    this.#read = read;
    this.#write = write;
  }

  /**
   * Returns the path of a copy, or `path` itself if the file needs none. With the project's `directory`, the files that
   * it includes are covered too.
   */
  #copyOf(path: string, directory?: string): string {
    const text = this.#read(path) ?? "";
    const documents = parseAllDocuments(text, { logLevel: "silent" });
    // Compose reports syntax errors.
    if (documents.some(({ errors }) => errors.length > 0)) return path;
    const replacements: Replacements = new Map();
    const jobDocuments = documents.flatMap((document) => this.#rewrite(text, document, replacements, directory) ?? []);
    if (replacements.size === 0) return path;
    const copy = this.#write([replaced(text, replacements), ...jobDocuments].join("\n---\n"));
    this.originals.set(copy, path);
    return copy;
  }

  /** Returns the files as they are unless one of them has a newer key. */
  copiesOf(paths: readonly string[], directory: string): readonly string[] {
    if (!paths.some((path) => mayHaveNewerKeys.test(this.#read(path) ?? ""))) return paths;
    const copies = paths.map((path) => this.#copyOf(path, directory));
    const [both] = this.jobs.intersection(this.#services);
    if (both !== undefined) throw invalid(`${both} is the name of both a service and a job; rename one of them`);
    return copies;
  }

  /** Adds to `replacements`, and returns the text of a further document if this one has jobs. */
  #rewrite(text: string, document: Document, replacements: Replacements, directory?: string): string | undefined {
    const entriesOf = entryReader(document);
    const find = (node: unknown, [first, ...rest]: readonly string[]): Entry[] =>
      entriesOf(node)
        .filter(({ name }) => first === "*" || name === first)
        .flatMap((entry) => (rest.length > 0 ? find(entry.value, rest) : entry));
    const { contents } = document;
    for (const section of ["services", "jobs"]) {
      for (const { name, value } of find(contents, [section, "*"])) {
        (section === "jobs" ? this.jobs : this.#services).add(name);
        for (const path of newerKeys.filter(([first]) => section === "jobs" || first !== "triggers"))
          for (const entry of find(value, path)) replacements.set(entry.key, extensionKey(entry.name));
      }
    }
    const included = find(contents, ["include"]).flatMap(({ value }) => (isSeq(value) ? value.items : []));
    for (const item of included.filter(isNode)) {
      const entry = directory && this.#includeEntry(item.toJS(document), directory);
      if (entry) replacements.set(item, entry);
    }
    const [jobs] = find(contents, ["jobs"]);
    if (!jobs || !contents?.range) return undefined;
    // The second document repeats the first, because the jobs may use its anchors.
    const forJobs = new Map(replacements);
    for (const { key, name } of entriesOf(contents))
      if (!name.startsWith("x-")) forJobs.set(key, name === "jobs" ? `"services"` : extensionKey(name));
    replacements.set(jobs.key, extensionKey("jobs"));
    const [start, end] = contents.range;
    return " ".repeat(start - text.slice(0, start).lastIndexOf("\n") - 1) + replaced(text, forJobs, start, end);
  }

  /** Returns the text of an entry of `include` that names copies, if its files need any. */
  #includeEntry(given: unknown, directory: string): string | undefined {
    const entry = isObject(given) ? given : { path: given };
    const paths = [entry.path].flat().map(String);
    const copies = paths.map((path) => {
      const copy = this.#copyOf(resolve(directory, path));
      return this.originals.has(copy) ? copy : path;
    });
    if (copies.every((copy) => !this.originals.has(copy))) return undefined;
    return JSON.stringify({ project_directory: dirname(paths[0] ?? ""), ...entry, path: copies });
  }
}

function restoreKey(target: unknown, source: unknown, [first = "", ...rest]: readonly string[]): unknown {
  const fields = isObject(target) ? target : {};
  if (rest.length === 0) {
    const value = valueAt(source, [extensionOf(first)]);
    return value === undefined ? target : { ...fields, [first]: value };
  }
  const names = Object.keys(fields).filter((name) => first === "*" || name === first);
  const restored = names.map((name) => [name, restoreKey(fields[name], valueAt(source, [name]), rest)]);
  return isObject(target) ? { ...fields, ...Object.fromEntries(restored) } : target;
}

/** `extended` is the same model with its extensions, which Compose prints only in YAML. */
export function restoreNewerKeys(model: unknown, extended: unknown, jobs: ReadonlySet<string>): unknown {
  const restored = newerKeys.reduce((result, path) => restoreKey(result, extended, ["services", "*", ...path]), model);
  if (!isObject(restored)) return restored;
  const entries = Object.entries(restored.services ?? {});
  return {
    ...restored,
    services: Object.fromEntries(entries.filter(([name]) => !jobs.has(name))),
    jobs: {
      ...(isObject(restored.jobs) && restored.jobs),
      ...Object.fromEntries(entries.filter(([name]) => jobs.has(name))),
    },
  };
}
