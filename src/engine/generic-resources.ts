/**
 * This host's generic resources, which users declare (`--node-generic-resource gpu=GPU-1`) and the scheduler assigns to
 * tasks.
 */
import { isCdiDevice } from "../base/device-name.ts";
import { invalid } from "../base/errors.ts";

/** A discrete resource (a count) or a named resource. */
export interface HostResource {
  readonly kind: string;
  readonly value: bigint | string;
}

const isNumber = (text: string): boolean => /^[+-]?\d+$/.test(text);

/**
 * Parses `KIND=NUMBER` and `KIND=NAME` as Docker does: each kind has either one number or non-numeric names. A name may
 * also be a CDI device's.
 */
export function parseGenericResources(terms: readonly string[]): HostResource[] {
  const refuse = (why: string) => invalid(`could not parse GenericResource: ${why}`);
  const kinds = new Map<string, Set<string>>();
  for (const term of terms.flatMap((text) => text.split(","))) {
    const [kind = "", ...rest] = term.split("=").map((part) => part.trim());
    const value = rest.join("=");
    if (kind === "" || value === "" || (rest.length > 1 && !isCdiDevice(value))) {
      throw refuse(`incorrect term ${term}, missing '=' or malformed expression`);
    }
    kinds.set(kind, (kinds.get(kind) ?? new Set()).add(value));
  }
  return [...kinds].flatMap(([kind, values]): HostResource[] => {
    const [first = ""] = values;
    if (values.size === 1 && isNumber(first)) {
      const value = BigInt(first);
      if (value < 0n || value > 2n ** 63n - 1n) throw refuse(`impossible number of resource ${kind}: ${first}`);
      return [{ kind, value }];
    }
    if ([...values].some(isNumber)) {
      throw refuse(`mixed discrete and named resources in expression '${kind}=${[...values].join(",")}'`);
    }
    return [...values].map((value) => ({ kind, value }));
  });
}

/** Converts the resources to the JSON of `docker info`. */
export const genericResourcesDocument = (resources: readonly HostResource[]): object[] | null =>
  resources.length === 0
    ? null
    : resources.map(({ kind: Kind, value }) =>
        typeof value === "string"
          ? { NamedResourceSpec: { Kind, Value: value } }
          : { DiscreteResourceSpec: { Kind, Value: Number(value) } },
      );
