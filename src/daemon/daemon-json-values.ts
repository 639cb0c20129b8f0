/**
 * Converts the object values of Docker's `daemon.json` to flag syntax. Each function throws a message fragment for an
 * invalid value.
 */
import { isObject } from "../base/collections/object.ts";
import { isZeroValue } from "../base/go-json.ts";

type Fields = Readonly<Record<string, unknown>>;

function fieldsOf(value: unknown, names: readonly string[]): Fields {
  if (!isObject(value)) throw new Error("must be an object");
  for (const [name, given] of Object.entries(value))
    if (!names.includes(name) && !isZeroValue(given)) throw new Error(`has an unknown field ${name}`);
  return value;
}

/** Converts an address pool, such as `{"base": "10.10.0.0/16", "size": 24}`. */
export function poolText(value: unknown): string[] {
  const { base, size } = fieldsOf(value, ["base", "size"]);
  if (typeof base !== "string" || typeof size !== "number") throw new Error("must have a base and a size");
  return [`base=${base},size=${size}`];
}

/** Converts a resource limit, such as `"nofile": {"Name": "nofile", "Soft": 1024, "Hard": 4096}`. */
export function ulimitText(value: unknown, key: string): string[] {
  const { Name = key, Soft = 0, Hard = 0 } = fieldsOf(value, ["Name", "Soft", "Hard"]);
  if (Name !== key) throw new Error(`must have the name ${key}, not ${String(Name)}`);
  if (typeof Soft !== "number" || typeof Hard !== "number") throw new Error("must have numbers as Soft and Hard");
  return [`${key}=${Soft}:${Hard}`];
}

const RUNC_SHIM = "io.containerd.runc.v2";
const isNothing = (value: unknown): boolean =>
  value === undefined ||
  value === null ||
  value === "" ||
  (typeof value === "object" && Object.keys(value).length === 0);

/**
 * Converts a runtime, such as `"crun": {"path": "/usr/bin/crun"}`. It also accepts the form of containerd's shim,
 * `{"options": {"BinaryName": "/usr/bin/crun"}}`.
 */
export function runtimeText(value: unknown, key: string): string[] {
  if (!isObject(value)) throw new Error("must be an object");
  const { path, runtimeArgs, runtimeType, options, ...rest } = value;
  const args = isNothing(runtimeArgs) ? [] : runtimeArgs;
  if (!isTexts(args)) throw new Error("must have a list of strings as runtimeArgs");
  // nvidia-ctk writes `"args": []`, which Docker ignores too.
  const [more] = Object.entries(rest).filter(([, given]) => !isZeroValue(given));
  if (more) throw new Error(`cannot have ${more[0]}: set the path of a wrapper script instead`);
  if (!isNothing(runtimeType) && runtimeType !== RUNC_SHIM)
    throw new Error(
      `cannot have runtimeType ${String(runtimeType)}: set the path of a runc-compatible program instead`,
    );
  const { BinaryName = path } = isNothing(options) ? {} : fieldsOf(options, ["BinaryName"]);
  if (typeof BinaryName !== "string" || BinaryName === "") throw new Error("must have a path");
  return [`${key}=${args.length > 0 ? JSON.stringify([BinaryName, ...args]) : BinaryName}`];
}

export const isTexts = (value: unknown): value is string[] =>
  Array.isArray(value) && value.every((entry) => typeof entry === "string");

/** Converts a driver's default options, such as `"bridge": {"com.docker.network.driver.mtu": "1400"}`. */
export function networkOptionTexts(value: unknown, key: string): string[] {
  if (!isObject(value)) throw new Error("must be an object");
  return Object.entries(value).map(([name, text]) => {
    if (typeof text !== "string") throw new Error(`must have a string as ${name}: ${JSON.stringify(String(text))}`);
    return `${key}=${name}=${text}`;
  });
}

const cacheFields: Readonly<Record<string, string>> = {
  enabled: "gc",
  defaultKeepStorage: "reserved",
  defaultReservedSpace: "reserved",
  defaultMaxUsedSpace: "max-used",
  defaultMinFreeSpace: "min-free",
};

/** Docker's default build entitlements, which are also what Skein's builder allows. */
const entitlements: Fields = { "network-host": true, "security-insecure": false };

/**
 * Converts a builder setting, such as `"gc": {"enabled": true, "defaultKeepStorage": "20GB"}`. As in Docker, the keys
 * are case-insensitive.
 */
export function cacheTexts(value: unknown, key: string): string[] {
  if (!isObject(value)) throw new Error("must be an object");
  const part = key.toLowerCase();
  const isDefault = part === "entitlements" && Object.entries(value).every(([name, on]) => entitlements[name] === on);
  if (isDefault || part === "history" || (!["gc", "entitlements"].includes(part) && isZeroValue(value))) return [];
  if (part !== "gc") throw new Error("is not supported: the only builder setting is gc");
  return Object.entries(value).flatMap(([name, given]) => {
    const known = Object.keys(cacheFields).find((field) => field.toLowerCase() === name.toLowerCase());
    if (!known && isZeroValue(given)) return [];
    if (!known) throw new Error(`cannot have ${name}: the cache always evicts the least recently used entries`);
    return given === "" ? [] : [`${cacheFields[known]}=${String(given)}`];
  });
}
