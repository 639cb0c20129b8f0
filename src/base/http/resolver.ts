/** Name resolution for everything that this process fetches. */
import type { LookupAddress } from "node:dns";
import { lookup } from "node:dns/promises";
import type { LookupFunction } from "node:net";

export type HostResolver = (hostname: string) => Promise<readonly LookupAddress[]>;

const systemResolver: HostResolver = (hostname) => lookup(hostname, { all: true });
let resolver = systemResolver;

/** Replaces the system's resolver until the result is disposed, so that tests reach no real host. */
export function useResolver(replacement: HostResolver): Disposable {
  resolver = replacement;
  return {
    [Symbol.dispose]() {
      resolver = systemResolver;
    },
  };
}

export const resolveHost: HostResolver = (hostname) => resolver(hostname);

/** The `lookup` option of a socket that tries all addresses (`autoSelectFamily`). */
export const lookupWith =
  (resolve: HostResolver): LookupFunction =>
  (hostname, _options, callback) =>
    void resolve(hostname).then(
      (addresses) => callback(null, [...addresses]),
      (error) => callback(error, []),
    );
