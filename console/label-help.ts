/** Explains in a sentence what a `skein.*` label does. Pure. */
import { findLabel } from "../src/base/labels/table.ts";
import { list } from "./format.ts";

/** Returns "" for an unknown label or value. */
export function explainLabel(label: string, value: string): string {
  const { meanings = {}, port, value: type } = findLabel(label) ?? {};
  const key = type === "duration" && /^0\D*$/.test(value) ? "0" : value.trim().replace(/^\*$/, "\\*");
  const meaning = (Object.hasOwn(meanings, key) ? meanings[key] : meanings["*"]) ?? "";
  return meaning.replace(/\{(value|list|port)\|?(.*?)\}/g, (_, word, otherwise) => {
    if (word === "port") return port ? `port ${port}` : otherwise;
    return word === "list" ? list(value.split(",").map((name) => name.trim())) : value;
  });
}
