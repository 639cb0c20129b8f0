/**
 * Looks up a domain at its zone's own servers, as a CA does. A resolver remembers a missing name for up to a day (RFC 2308),
 * so it is asked for the domain only if those servers cannot be reached.
 */
import { randomInt } from "node:crypto";
import { createSocket } from "node:dgram";
import { Resolver } from "node:dns/promises";
import { once } from "node:events";
import { isIPv6 } from "node:net";
import { type Answer, AUTHORITATIVE_ANSWER, decode, encode, TRUNCATED_RESPONSE } from "dns-packet";
import { errnoOf } from "../../base/errors.ts";

const TIMEOUT_MS = 2_000;
/** The number of a zone's servers that are queried. */
const MAX_SERVERS = 4;
/** The number of referrals and aliases that are followed. */
const MAX_STEPS = 8;
const RCODE_MASK = 0xf;
const NOERROR = 0;
const NXDOMAIN = 3;

interface Lookup {
  readonly resolver: Resolver;
  /** The port of the zones' servers. */
  readonly port: number;
  readonly type: "A" | "AAAA";
  stepsLeft: number;
}

/** Returns the addresses, or the code of the failure. */
async function askResolver(resolver: Resolver, name: string): Promise<string[] | string> {
  const lookups = await Promise.allSettled([resolver.resolve4(name), resolver.resolve6(name)]);
  const addresses = lookups.flatMap((lookup) => (lookup.status === "fulfilled" ? lookup.value : []));
  const failure = lookups
    .map((lookup) => (lookup.status === "rejected" ? errnoOf(lookup.reason) : undefined))
    .find((code) => code !== undefined && !["ENOTFOUND", "ENODATA"].includes(code));
  return addresses.length === 0 && failure ? failure : addresses;
}

/** Returns undefined unless the server gives a usable response. */
async function askServer({ port, type }: Lookup, address: string, name: string) {
  const socket = createSocket(isIPv6(address) ? "udp6" : "udp4");
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  const id = randomInt(0x10000);
  try {
    socket.connect(port, address);
    await once(socket, "connect", { signal });
    socket.send(encode({ id, type: "query", questions: [{ name, type }] }));
    const response = decode((await once(socket, "message", { signal }))[0]);
    const { flags = 0, answers = [], authorities = [] } = response;
    if (response.id !== id || flags & TRUNCATED_RESPONSE) return undefined;
    if (![NOERROR, NXDOMAIN].includes(flags & RCODE_MASK)) return undefined;
    return { isAuthoritative: (flags & AUTHORITATIVE_ANSWER) !== 0, answers, authorities };
  } catch {
    return undefined;
  } finally {
    socket.close();
  }
}

const dataOf = (records: readonly Answer[], type: "A" | "AAAA" | "CNAME" | "NS"): string[] =>
  records.flatMap((record) => (record.type === type ? String(record.data) : []));

/** Returns undefined if no server of the name's zone responds. */
async function askServers(lookup: Lookup, servers: readonly string[], name: string): Promise<string[] | undefined> {
  if (servers.length === 0 || lookup.stepsLeft-- <= 0) return undefined;
  const chosen = servers.toSorted().slice(0, MAX_SERVERS);
  const found = await Promise.all(chosen.map((server) => askResolver(lookup.resolver, server)));
  const addresses = found.flatMap((result) => (typeof result === "string" ? [] : result.slice(0, MAX_SERVERS)));
  const all = await Promise.all(addresses.map((address) => askServer(lookup, address, name)));
  const responses = all.filter((response) => response !== undefined);
  const answers = responses.filter(({ isAuthoritative }) => isAuthoritative).map((response) => response.answers);
  if (answers.length === 0) {
    const referral = responses.find((response) => response.answers.length === 0);
    return await askServers(lookup, dataOf(referral?.authorities ?? [], "NS"), name);
  }
  // The CA may ask any of the servers, so a record that one of them still lacks would fail the order.
  if (answers.some((records) => records.length === 0)) return [];
  const [alias] = dataOf(answers.flat(), "CNAME");
  return alias === undefined ? dataOf(answers.flat(), lookup.type) : await askZone(lookup, alias);
}

/** Starts at the nearest parent that has servers. They answer for the name, or refer to the servers that do. */
async function askZone(lookup: Lookup, name: string): Promise<string[] | undefined> {
  const labels = name.split(".");
  for (let start = 1; start < labels.length; start++) {
    const servers = await lookup.resolver.resolveNs(labels.slice(start).join(".")).catch(() => []);
    if (servers.length > 0) return await askServers(lookup, servers, name);
  }
  return undefined;
}

/** Returns the domain's sorted addresses, or the code of the resolver's failure. */
export async function publishedAddresses(
  domain: string,
  resolver = new Resolver({ timeout: TIMEOUT_MS, tries: 2 }),
  port = 53,
): Promise<string[] | string> {
  const ask = (type: Lookup["type"]) => askZone({ resolver, port, type, stepsLeft: MAX_STEPS }, domain);
  const [ipv4, ipv6] = await Promise.all([ask("A"), ask("AAAA")]);
  const found = ipv4 && ipv6 ? [...ipv4, ...ipv6] : await askResolver(resolver, domain);
  return typeof found === "string" ? found : [...new Set(found)].sort();
}
