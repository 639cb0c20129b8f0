/** Parses instruction flags ("--chown=…") by name and type. Pure. */
import { invalid } from "../../base/errors.ts";

type Kind = "text" | "texts" | "switch";
type Value<K extends Kind> = K extends "text" ? string : K extends "texts" ? string[] : boolean | undefined;

/** Returns a value for each flag in `known`. An absent flag is "", [] or undefined, depending on its type. */
export function readFlags<K extends Record<string, Kind>>(
  flags: readonly string[],
  known: K,
): { [N in keyof K]: Value<K[N]> } {
  const out: Record<string, string | string[] | boolean | undefined> = {};
  for (const [name, kind] of Object.entries(known))
    out[name] = kind === "text" ? "" : kind === "texts" ? [] : undefined;
  const seen = new Set<string>();
  for (const flag of flags) {
    const equals = flag.indexOf("=");
    const shown = equals < 0 ? flag : flag.slice(0, equals);
    const name = shown.slice(2);
    const value = equals < 0 ? undefined : flag.slice(equals + 1);
    const kind = Object.hasOwn(known, name) ? known[name] : undefined;
    if (kind === undefined) throw invalid(`unknown flag: ${shown}`);
    if (seen.has(name) && kind !== "texts") throw invalid(`duplicate flag specified: ${shown}`);
    seen.add(name);
    if (kind === "switch") {
      if (value === "") throw invalid(`missing a value on flag: ${shown}`);
      if (value !== undefined && !/^(?:true|false)$/i.test(value)) {
        throw invalid(`expecting boolean value for flag ${shown}, not: ${value}`);
      }
      out[name] = value?.toLowerCase() !== "false";
      continue;
    }
    if (value === undefined) throw invalid(`missing a value on flag: ${shown}`);
    const before = out[name];
    if (Array.isArray(before)) before.push(value);
    else out[name] = value;
  }
  // The loop above set each name to a value of its type.
  return out as { [N in keyof K]: Value<K[N]> };
}
