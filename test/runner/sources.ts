/** What the runner learns from the source of a test file, so that it needs no lists of files. */
import { dirname, join, resolve } from "node:path";
import { readFileIfAny } from "../../src/base/storage/file.ts";
import { root } from "./tiers.ts";

const texts = new Map<string, string>();

function textOf(file: string): string {
  const text = texts.get(file) ?? readFileIfAny(resolve(root, file)) ?? "";
  texts.set(file, text);
  return text;
}

/** The file and the test modules that it imports, directly or not. */
export function modulesOf(file: string): string[] {
  const found = new Set([file]);
  for (const module of found) {
    for (const [, path = ""] of textOf(module).matchAll(/(?:from |import[ (])"(\.[^"]+\.ts)"/g)) {
      const imported = join(dirname(module), path);
      if (imported.startsWith("test/")) found.add(imported);
    }
  }
  return [...found];
}

export const hasLongForm = (file: string): boolean => modulesOf(file).includes("test/support/long-form.ts");

export const usesLab = (file: string): boolean =>
  modulesOf(file).some((module) => textOf(module).includes("/src/lab/lab.ts"));

/** Whether the file keeps sending requests to its lab, and counts those that fail. */
export const generatesLoad = (file: string): boolean =>
  modulesOf(file).some((module) => /^test\/support\/(load\.ts|workload\/)/.test(module));

/** The amount of test code that the file runs, apart from the helpers that all tests share. */
export const sizeOf = (file: string): number =>
  modulesOf(file).reduce((sum, module) => sum + (module.startsWith("test/support/") ? 0 : textOf(module).length), 0);

/** Whether a line of the file begins with `// @tag`. */
export const hasTag = (file: string, tag: "isolated" | "user-mode" | "slowed-clock" | "slow"): boolean =>
  new RegExp(`^// @${tag}\\b`, "m").test(textOf(file));
