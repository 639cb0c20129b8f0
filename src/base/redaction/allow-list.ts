/**
 * Copies only the listed fields of a document, for support bundles and for the console's less privileged roles. Pure.
 */
import { isObject } from "../collections/object.ts";
import { findLabel } from "../labels/table.ts";
import { labelProblem } from "../labels/validate.ts";
import { MASK } from "./error-codes.ts";

/**
 * Says what to copy. `true` keeps a value as it is, and suits only values without user text. A function transforms the
 * value, and an object lists the fields to keep. For a list, the rule applies to each item.
 */
export type RedactionRule = true | ((value: unknown) => unknown) | { readonly [field: string]: RedactionRule };

export function redact(value: unknown, rule: RedactionRule): unknown {
  if (rule === true || value === null || value === undefined) return value;
  if (Array.isArray(value)) return value.map((item) => redact(item, rule));
  if (typeof rule === "function") return rule(value);
  if (!isObject(value)) return MASK;
  const entries = Object.entries(rule).flatMap(([key, inner]) =>
    key in value ? [[key, redact(value[key], inner)]] : [],
  );
  return Object.fromEntries(entries);
}

export const keepFields = (fields: string): Record<string, true> =>
  Object.fromEntries(fields.split(" ").map((name) => [name, true]));

const namingLabel = /^com\.docker\.(?:stack\.namespace|swarm\.(?:node|service|task)\.(?:id|name))$/;
const isPlainOption = (key: string, value: string) =>
  /^(?:com\.docker\.network\.|(?:skein\.)?encrypted$)/.test(key) && /^(?:[\d.,]*|true|false|wireguard)$/.test(value);
const isSkeinLabel = (key: string, value: string) =>
  findLabel(key)?.scopes.some((scope) => labelProblem(scope, { [key]: value }) === undefined);

/** Reports whether a label or a driver option has a well-formed value that Skein itself reads. */
export const isPublicOption = (key: string, value: string): boolean =>
  namingLabel.test(key) || isPlainOption(key, value) || isSkeinLabel(key, value) === true;
