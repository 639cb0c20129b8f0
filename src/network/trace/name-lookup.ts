/**
 * Resolves a name as a program in a container would: from its /etc/hosts, then by DNS with its search list. Names that
 * the embedded server would forward are sent to its upstreams directly, so that policy learns and records nothing from
 * them.
 */
import { decode, encode, RECURSION_DESIRED } from "dns-packet";
import { errnoOf } from "../../base/errors.ts";
import { canonicalIp } from "../../base/net/address.ts";
import { canonicalName } from "../../base/policy/destinations.ts";
import { type Clock, sleep, timeLimit } from "../../base/time/clock.ts";
import type { NetNs } from "../../kernel/types.ts";
import { parseResolvConf } from "../dns/files.ts";
import { judgeLookup } from "../dns/process/name-filter.ts";
import { resolveQuery } from "../dns/resolver/answer.ts";
import { RESOLVER_ADDRESS } from "../dns/resolver/nft-redirect.ts";
import type { Upstream } from "../dns/resolver/types.ts";
import { queryUpstream } from "../dns/resolver/upstream.ts";
import { NOERROR, NXDOMAIN, rcodeOf } from "../dns/resolver/wire.ts";
import type { DescribedResolver } from "../dns/sandbox-dns.ts";
import type { ProgramSetup, SourcePlan } from "./protocol.ts";

const TIMEOUT_MS = 2_500;
const RESEND_MS = 800;
/** The C library's limits. */
const MAX_SERVERS = 3;
const MAX_SEARCH = 6;
const TRUNCATED = 0x0200;
/** The DNS opcode STATUS, as it appears in the third byte of a query. */
const STATUS_OPCODE = 2 << 3;
const rcodes: Readonly<Record<number, string>> = { 1: "FORMERR", 2: "SERVFAIL", 4: "NOTIMP", 5: "REFUSED" };

export interface NameLookup extends Pick<SourcePlan, "lookup" | "servers" | "failure" | "isConfined" | "notes"> {
  /** The IPv4 and IPv6 addresses that were found. */
  readonly addresses: readonly string[];
  /** What provided the addresses: a server's address or "/etc/hosts". */
  readonly by: string;
  /** The name that resolved, including any search domain. */
  readonly name: string;
  /** Whether the embedded server would forward this lookup, and make the egress rules allow its addresses. */
  readonly isLearned: boolean;
  readonly silentServer?: SourcePlan["silentServer"];
}

export interface LookupScope {
  readonly ns: NetNs;
  readonly setup: ProgramSetup;
  readonly resolver: DescribedResolver | undefined;
  readonly clock: Clock;
  readonly signal: AbortSignal;
}

/** `addresses` is undefined if no server gave a usable response. `failures` says what each such server did. */
interface Answer {
  readonly addresses: readonly string[] | undefined;
  readonly by: string;
  readonly failures: readonly string[];
  readonly isLearned?: boolean;
  readonly isConfined?: boolean;
  readonly silentServer?: { readonly address: string; readonly isFromHost: boolean } | undefined;
}

const queryFor = (name: string, type: "A" | "AAAA") =>
  encode({ type: "query", flags: RECURSION_DESIRED, questions: [{ name, type }] });

const addressesOf = (response: Buffer): string[] =>
  (decode(response).answers ?? []).flatMap((record) =>
    record.type === "A" || record.type === "AAAA" ? record.data : [],
  );

/**
 * Queries one server, and resends once in case of loss. Resolves to the response, or to a phrase such as "does not
 * respond".
 */
async function exchange(server: Upstream, query: Buffer, ns: NetNs, clock: Clock, outer?: AbortSignal) {
  using limit = timeLimit(clock, TIMEOUT_MS, outer);
  const done = new AbortController();
  const signal = AbortSignal.any([limit.signal, done.signal]);
  const send = () => queryUpstream(server, query, "udp", ns, signal);
  try {
    const response = await Promise.race([send(), sleep(clock, RESEND_MS, signal).then(send)]);
    if (!(response.readUInt16BE(2) & TRUNCATED)) return response;
    const refusal = "truncates its response, and does not respond over TCP";
    return await queryUpstream(server, query, "tcp", ns, signal).catch(() => refusal);
  } catch (error) {
    outer?.throwIfAborted();
    return limit.signal.aborted ? "does not respond" : `cannot be reached (${errnoOf(error) ?? "failed"})`;
  } finally {
    done.abort();
  }
}

/** Whether the embedded server responds. The query is one that it neither forwards nor records. */
export async function respondsTo(ns: NetNs, clock: Clock, signal?: AbortSignal): Promise<boolean> {
  const query = encode({ type: "query", questions: [{ name: "localhost", type: "A" }] });
  query[2] = STATUS_OPCODE;
  return typeof (await exchange({ address: RESOLVER_ADDRESS, from: "sandbox" }, query, ns, clock, signal)) !== "string";
}

/**
 * Queries all servers concurrently, and returns the answer of the first one in the list that gives a usable response.
 */
async function askInOrder(servers: readonly Upstream[], ask: (server: Upstream) => Promise<Answer>): Promise<Answer> {
  const answers = servers.map(ask);
  for (const answer of answers) answer.catch(() => {});
  const failures = new Map<string, Answer>();
  for (const [at, pending] of answers.entries()) {
    const answer = await pending;
    const address = servers[at]?.address ?? "";
    // A loopback server is tried in the container and then on the host. Only its last result is kept.
    failures.set(address, answer);
    if (!answer.addresses && at < answers.length - 1) continue;
    const all = [...failures.values()];
    const silentServer = all.map((each) => each.silentServer).find(Boolean);
    return { ...answer, silentServer, failures: all.flatMap((each) => each.failures) };
  }
  return { addresses: undefined, by: "", failures: ["no DNS server is configured"] };
}

async function askServer(server: Upstream, query: Buffer, { ns, clock, signal }: LookupScope): Promise<Answer> {
  const response = await exchange(server, query, ns, clock, signal);
  const code = typeof response === "string" ? -1 : (rcodeOf(response) ?? -1);
  const by = server.address;
  if (typeof response !== "string" && [NOERROR, NXDOMAIN].includes(code))
    return { addresses: addressesOf(response), by, failures: [] };
  const failure = typeof response === "string" ? response : `answers ${rcodes[code] ?? `with code ${code}`}`;
  const silentServer =
    typeof response === "string" ? { address: by, isFromHost: server.from !== "sandbox" } : undefined;
  return { addresses: undefined, by, silentServer, failures: [`DNS server ${by} ${failure}`] };
}

async function askEmbedded(
  resolver: DescribedResolver,
  name: string,
  query: Buffer,
  scope: LookupScope,
): Promise<Answer> {
  const { view, config } = resolver;
  const own = { by: RESOLVER_ADDRESS, failures: [] };
  const local = resolveQuery(query, view, { transport: "tcp", ndots: config.ndots });
  if (local.kind === "reply") return { ...own, addresses: addressesOf(local.message) };
  const judged = config.rules && judgeLookup(config.rules, name);
  if (judged?.verdict === "refused") return { ...own, addresses: [] };
  if (config.upstreams.length === 0) return { ...own, addresses: [], isConfined: true };
  const answer = await askInOrder(config.upstreams, (server) => askServer(server, query, scope));
  return { ...answer, by: RESOLVER_ADDRESS, isLearned: Boolean(config.rules?.learns && judged?.isNamed) };
}

/** The names to try, in the order of glibc and Go. musl has no search after the name itself. */
export function candidatesOf(name: string, { resolvConf, env }: Pick<ProgramSetup, "resolvConf" | "env">) {
  const variable = (key: string) =>
    env
      .findLast((entry) => entry.startsWith(`${key}=`))
      ?.slice(key.length + 1)
      .split(/\s+/);
  const conf = parseResolvConf(resolvConf);
  const options = [...conf.options, ...(variable("RES_OPTIONS") ?? [])];
  const ndots = Number(options.findLast((option) => option.startsWith("ndots:"))?.slice("ndots:".length) ?? 1);
  const domains = (variable("LOCALDOMAIN") ?? conf.search).map(canonicalName).filter(Boolean).slice(0, MAX_SEARCH);
  const searched = name.endsWith(".") ? [] : domains.map((domain) => `${canonicalName(name)}.${domain}`);
  const isSearchedFirst = name.split(".").length - 1 < ndots;
  const names = isSearchedFirst ? [...searched, canonicalName(name)] : [canonicalName(name), ...searched];
  return { names, isSearchedFirst };
}

export async function lookUpName(asked: string, scope: LookupScope): Promise<NameLookup> {
  const { ns, setup, resolver, clock } = scope;
  const conf = parseResolvConf(setup.resolvConf);
  const servers = conf.servers.filter((server) => canonicalIp(server) !== undefined).slice(0, MAX_SERVERS);
  const none = {
    servers,
    addresses: [],
    by: "",
    name: asked,
    failure: "",
    isConfined: false,
    isLearned: false,
    notes: [],
  };
  const listed = inHostsFile(setup.hosts, asked);
  if (listed.length > 0) return { ...none, lookup: "found", addresses: listed, by: "/etc/hosts" };

  const done = new AbortController();
  const inner = { ...scope, signal: AbortSignal.any([scope.signal, done.signal]) };
  const isEmbedded = resolver !== undefined && servers.includes(RESOLVER_ADDRESS);
  const ask = (name: string, type: "A" | "AAAA") =>
    askInOrder(
      servers.map((address) => ({ address, from: "sandbox" })),
      (server) =>
        resolver && server.address === RESOLVER_ADDRESS
          ? askEmbedded(resolver, name, queryFor(name, type), inner)
          : askServer(server, queryFor(name, type), inner),
    );
  const search = async (): Promise<NameLookup> => {
    const { names, isSearchedFirst } = candidatesOf(asked, setup);
    const bypass =
      resolver && !isEmbedded
        ? [`its /etc/resolv.conf lacks ${RESOLVER_ADDRESS}, which knows the names of containers`]
        : [];
    let isConfined = false;
    for (const name of names) {
      const [four, six] = await Promise.all([ask(name, "A"), ask(name, "AAAA")]);
      const addresses = [...(four.addresses ?? []), ...(six.addresses ?? [])];
      isConfined ||= four.isConfined === true;
      if (addresses.length === 0 && !four.addresses)
        return {
          ...none,
          lookup: "silent",
          failure: [...four.failures, ...bypass].join(", and "),
          name,
          silentServer: four.silentServer && { ...four.silentServer, name },
        };
      if (addresses.length === 0) continue;
      const notes = four.failures.map(
        (failure) => `${failure}, so programs may wait for it before they ask the next one`,
      );
      if (!six.addresses)
        notes.push(
          `for the IPv6 address of ${name}, ${six.failures.join(", and ")}; programs wait for that too, and some fail`,
        );
      if (name !== canonicalName(asked)) {
        const musl =
          setup.isMusl && !isSearchedFirst ? "; programs that use this image's musl do not try it, and fail" : "";
        notes.push(`${asked} was found with a search domain, as ${name}${musl}`);
      }
      const { by, isLearned = false } = four.addresses?.length ? four : six;
      return { ...none, lookup: "found", addresses, by, name, isLearned, notes };
    }
    return { ...none, lookup: "unknown", isConfined, failure: bypass.join("") };
  };
  try {
    const [found, responds] = await Promise.all([search(), !isEmbedded || respondsTo(ns, clock, inner.signal)]);
    return responds
      ? found
      : {
          ...found,
          silentServer: undefined,
          lookup: "silent",
          failure: `DNS server ${RESOLVER_ADDRESS} does not respond`,
        };
  } finally {
    done.abort();
  }
}

export function inHostsFile(text: string, name: string): string[] {
  const wanted = name.toLowerCase();
  const lines = text
    .toLowerCase()
    .split("\n")
    .filter((line) => line.includes(wanted));
  const found = lines.flatMap((line) => {
    const [address = "", ...names] = line.replace(/#.*/, "").trim().split(/\s+/);
    return names.includes(wanted) ? (canonicalIp(address) ?? []) : [];
  });
  return [...new Set(found)];
}
