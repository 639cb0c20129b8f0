/** Parses the destination of a trace: `HOST[:PORT[/tcp|udp]]`. Pure. */
import { invalid } from "../../base/errors.ts";
import { canonicalIp } from "../../base/net/address.ts";
import { isPort, splitHostPort } from "../../base/net/host-port.ts";
import type { ProbeProtocol } from "../../network/trace/protocol.ts";

export interface TraceDestination {
  /** A name, an address, or "" for this host. */
  readonly host: string;
  /** 0 with ICMP. */
  readonly port: number;
  /** ICMP if there is no port. */
  readonly protocol: ProbeProtocol;
  /** Set if the destination is the source's DNS server. A UDP probe to it is harmless, because it is no valid query. */
  readonly isLookup?: boolean;
}

const dnsName = /^(?:[\w-]{1,63}\.)*[\w-]{1,63}\.?$/;
const MAX_NAME_LENGTH = 253;

export function parseTraceDestination(text: string): TraceDestination {
  if (text === "") throw invalid("no destination: specify a name or an address");
  const refuse = (why: string) => invalid(`invalid destination ${JSON.stringify(text)}: ${why}`);
  const address = canonicalIp(text);
  if (address) return { host: address, port: 0, protocol: "icmp" };
  const [rest = "", protocol = "tcp", ...more] = text.split("/");
  const { host, port } = splitHostPort(rest) ?? {};
  const isName = host !== undefined && host.length <= MAX_NAME_LENGTH && dnsName.test(host);
  const isValid = host === "" ? port !== undefined : isName || canonicalIp(host ?? "") !== undefined;
  if (host === undefined || !isValid || more.length > 0) {
    throw refuse("expected a name or an address with an optional port, like db, db:5432, dns:53/udp or [fd00::5]:80");
  }
  if (port === undefined && rest === text) return { host: canonicalIp(host) ?? host, port: 0, protocol: "icmp" };
  if (!isPort(port)) throw refuse("the port must be a number from 1 to 65535");
  if (protocol !== "tcp" && protocol !== "udp") throw refuse("the protocol must be tcp or udp");
  return { host: canonicalIp(host) ?? host, port, protocol };
}

export const portLabel = ({ port, protocol }: Pick<TraceDestination, "port" | "protocol">): string =>
  `${port}/${protocol}`;
