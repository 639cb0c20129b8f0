/** Resolves a name as a program in a container would: from /etc/hosts, then by DNS queries from its namespace. */
import { decode, encode, RECURSION_DESIRED } from "dns-packet";
import { canonicalIp } from "../../base/net/address.ts";
import { type Clock, timeLimit } from "../../base/time/clock.ts";
import type { NetNs } from "../../kernel/types.ts";
import { parseResolvConf } from "../dns/files.ts";
import { queryUpstream } from "../dns/resolver/upstream.ts";
import { NOERROR, NXDOMAIN, rcodeOf } from "../dns/resolver/wire.ts";
import type { SourcePlan } from "./protocol.ts";

const TIMEOUT_MS = 2_500;
/** The C library's limit. */
const MAX_SERVERS = 3;

export interface NameLookup extends Pick<SourcePlan, "lookup" | "servers"> {
  readonly addresses: readonly string[];
  /** What provided the addresses: a server's address or "/etc/hosts". */
  readonly by: string;
}

export async function lookUpName(
  ns: NetNs,
  name: string,
  files: { readonly hosts: string; readonly resolvConf: string },
  clock: Clock,
  outer: AbortSignal,
): Promise<NameLookup> {
  const conf = parseResolvConf(files.resolvConf);
  const servers = conf.servers.filter((server) => canonicalIp(server) !== undefined).slice(0, MAX_SERVERS);
  const listed = inHostsFile(files.hosts, name);
  if (listed) return { lookup: "found", servers, addresses: [listed], by: "/etc/hosts" };
  using limit = timeLimit(clock, TIMEOUT_MS, outer);
  const done = new AbortController();
  const signal = AbortSignal.any([limit.signal, done.signal]);
  const ask = async (server: string, name: string, type: "A" | "AAAA") => {
    const query = encode({ type: "query", flags: RECURSION_DESIRED, questions: [{ name, type }] });
    const response = await queryUpstream({ address: server, from: "sandbox" }, query, "udp", ns, signal);
    if (![NOERROR, NXDOMAIN].includes(rcodeOf(response) ?? -1)) throw new Error("the server failed");
    const answers = decode(response).answers ?? [];
    return { by: server, addresses: answers.flatMap((one) => (one.type === type ? [String(one.data)] : [])) };
  };
  const names = name.endsWith(".") ? [name] : [name, ...conf.search.map((domain) => `${name}.${domain}`)];
  try {
    for (const candidate of names) {
      for (const type of ["A", "AAAA"] as const) {
        const found = await Promise.any(servers.map((server) => ask(server, candidate, type)));
        if (found.addresses.length > 0) return { lookup: "found", servers, ...found };
      }
    }
    return { lookup: "unknown", servers, addresses: [], by: "" };
  } catch {
    outer.throwIfAborted();
    return { lookup: "silent", servers, addresses: [], by: "" };
  } finally {
    done.abort();
  }
}

/** Prefers IPv4. */
function inHostsFile(text: string, name: string): string | undefined {
  const found = text.split("\n").flatMap((line) => {
    const [address = "", ...names] = line.replace(/#.*/, "").trim().toLowerCase().split(/\s+/);
    return names.includes(name.toLowerCase()) ? (canonicalIp(address) ?? []) : [];
  });
  return found.find((address) => !address.includes(":")) ?? found[0];
}
