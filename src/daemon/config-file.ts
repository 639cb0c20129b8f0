/** Decodes a configuration file (`skeind.json` or Docker's `daemon.json`) and converts its values to flag syntax. */

import { invalid, messageOf } from "../base/errors.ts";
import { isObject } from "../base/collections/object.ts";
import { decodeText } from "../base/text-encoding.ts";
import { parseBool } from "../engine/values.ts";
import { type FixedSetting, fixedSettings } from "./docker-settings.ts";
import { type Setting, settings } from "./settings-table.ts";

/** Values in flag syntax, by the setting's canonical name. */
export type Values = Map<string, string[]>;
type Known = Setting | FixedSetting;

export const isFixed = (setting: Known): setting is FixedSetting => "accepted" in setting;

export const settingNamed = (name: string): Known | undefined =>
  [...settings, ...fixedSettings].find((setting) => setting.name === name || setting.alias === name);

/** Decodes a file according to its byte order mark, as Docker does. The default is UTF-8. */
export function decodeConfigText(bytes: Uint8Array, path: string): string {
  const text = decodeText(Buffer.from(bytes)).replace(/^\uFEFF/, "");
  if (!text.isWellFormed()) throw invalid(`${path}: this is not UTF-8: save the file as UTF-8`);
  if (text.includes("\0")) throw invalid(`${path}: its encoding is not known: save the file as UTF-8`);
  return text;
}

export interface FileExceptions {
  readonly isUnused?: (name: string) => boolean;
  readonly ignored?: readonly string[];
}

/**
 * Parses a configuration file. All invalid keys are reported in one error, except that an invalid setting for which
 * `isUnused` holds is returned without a value. The keys in `ignored` are skipped.
 */
export function fromFile(text: string, path: string, { isUnused, ignored = [] }: FileExceptions = {}): Values {
  if (text.trim() === "") return new Map();
  let parsed: unknown;
  try {
    parsed = JSON.parse(text);
  } catch (error) {
    throw invalid(`${path}: ${messageOf(error)}`);
  }
  if (!isObject(parsed)) throw invalid(`${path}: not a JSON object`);
  const values: Values = new Map();
  const wrong: string[] = [];
  // Docker also accepts the three proxy settings in a nested object.
  const { proxies, ...rest } = parsed;
  const all = isObject(proxies) ? { ...proxies, ...rest } : parsed;
  for (const [key, value] of Object.entries(all)) {
    if (ignored.includes(key)) continue;
    const setting = settingNamed(key);
    if (!setting || ("flagOnly" in setting && setting.flagOnly)) {
      wrong.push(`unknown setting ${JSON.stringify(key)}`);
      continue;
    }
    if (value === null) continue;
    try {
      const texts = textsOf(setting, value);
      const isMany = setting.kind === "list" || setting.kind === "map";
      values.set(setting.name, isMany ? [...(values.get(setting.name) ?? []), ...texts] : texts);
    } catch (error) {
      if (isUnused?.(setting.name)) values.set(setting.name, []);
      else wrong.push(`${key} ${messageOf(error)}`);
    }
  }
  if (wrong.length > 0) throw invalid(wrong.map((words) => `${path}: ${words}`).join("\n"));
  return values;
}

/** Throws a message fragment, which the caller prefixes with the key, if the value has the wrong type. */
function textsOf(setting: Known, value: unknown): string[] {
  const { kind } = setting;
  const special = "texts" in setting ? setting.texts : undefined;
  switch (kind) {
    case "switch": {
      const on = typeof value === "string" ? parseBool(value) : value;
      if (typeof on !== "boolean") throw new Error("must be true or false");
      return [String(on)];
    }
    case "number":
    case "size":
      if (Number.isSafeInteger(value) || (typeof value === "string" && value !== "")) return [String(value)];
      throw new Error(kind === "size" ? 'must be a size, such as "64m"' : "must be a whole number");
    case "text":
      if (typeof value === "string") return [value];
      throw new Error("must be a string");
    case "list":
      return [value === "" ? [] : value].flat().flatMap((entry) => {
        if (typeof entry === "string") return [entry];
        if (special && isObject(entry)) return special(entry, "");
        throw new Error("must be a list of strings");
      });
    case "map":
      if (Array.isArray(value) || typeof value === "string") {
        return [value].flat().map((entry) => {
          if (typeof entry === "string" && entry.includes("=")) return entry;
          throw new Error("must be an object, or a list of KEY=VALUE");
        });
      }
      if (!isObject(value)) throw new Error("must be an object");
      return Object.entries(value).flatMap(([key, entry]) => {
        if (special) {
          try {
            return special(entry, key);
          } catch (error) {
            throw new Error(`${key} ${messageOf(error)}`);
          }
        }
        if (typeof entry === "string") return [`${key}=${entry}`];
        if (typeof entry === "boolean" && isFixed(setting)) return [`${key}=${entry}`];
        throw new Error(`${key} must be a string: ${JSON.stringify(String(entry))}`);
      });
  }
}

/** Returns an error message for each value of a Docker setting that Skein does not support. */
export function unsupportedSettingErrors(values: Values): string[] {
  const isOn = (name: string | undefined) => name !== undefined && values.get(name)?.at(-1) === "true";
  return fixedSettings.flatMap(({ name, accepted, impliedBy, why }) =>
    (isOn(impliedBy) ? [] : (values.get(name) ?? []))
      .filter(
        (text) =>
          !accepted.some((pattern) =>
            pattern.endsWith("*") ? text.startsWith(pattern.slice(0, -1)) : pattern === text,
          ),
      )
      .map((text) => `${name} ${JSON.stringify(text)} is not supported: ${why}`),
  );
}
