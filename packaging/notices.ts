/** Generates THIRD-PARTY-NOTICES for a package from the files that were bundled into it or copied into it. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";

export const NOTICES_FILE = "THIRD-PARTY-NOTICES";

export interface Notice {
  /** Name, version and license of the component. */
  readonly title: string;
  readonly text: string;
}

const RULE = "=".repeat(80);
const licenseFile = /^(?:licen[cs]e|copying|notice|copyright)/i;
const packageDirectory = /^.*node_modules\/(?:@[^/]+\/)?[^/]+/;
const leadingComment = /^(?:\/\/.*\n)+/;

/** The source files in the bundles of `dist/`, relative to `root`, as `bin/bundle.ts` recorded them. */
export function bundledFiles(root: string): string[] {
  return readFileSync(join(root, "dist/inputs.txt"), "utf8").split("\n").filter(Boolean);
}

/** The distinct copyright headers of source files, for a package that is published without a license file. */
function copyrightHeaders(paths: readonly string[]): string[] {
  const headers = paths.map((path) => leadingComment.exec(readFileSync(path, "utf8"))?.[0] ?? "");
  return [
    ...new Set(headers.filter((header) => /copyright/i.test(header)).map((header) => header.replace(/^\/\/ ?/gm, ""))),
  ];
}

/**
 * One notice for each npm package that contains one of `files`, which are relative to `root`.
 * @throws if a package has neither a license file nor a copyright header in those files.
 */
export function npmNotices(root: string, files: readonly string[]): Notice[] {
  const notices: Notice[] = [];
  for (const [directory, own] of Map.groupBy(files, (file) => packageDirectory.exec(file)?.[0])) {
    if (directory === undefined) continue;
    const read = (name: string) => readFileSync(join(root, directory, name), "utf8");
    const { name, version, license } = JSON.parse(read("package.json")) as Record<string, string>;
    const names = readdirSync(join(root, directory)).filter((entry) => licenseFile.test(entry));
    const texts = names.length > 0 ? names.sort().map(read) : copyrightHeaders(own.map((file) => join(root, file)));
    if (texts.length === 0) throw new Error(`failed to find the license text of ${directory}; it cannot be shipped`);
    notices.push({ title: `${name} ${version} (${license})`, text: texts.map((text) => text.trim()).join("\n\n") });
  }
  return notices;
}

export function renderNotices(notices: readonly Notice[]): string {
  const unique = new Map(notices.map(({ title, text }) => [title, text]));
  const sections = [...unique.keys()]
    .sort()
    .map((title) => `${RULE}\n${title}\n${RULE}\n\n${unique.get(title)?.trim()}\n`);
  const introduction =
    "Skein is licensed under the Apache License 2.0 (see LICENSE).\nThis package also contains the following software.\n";
  return [introduction, ...sections].join("\n");
}
