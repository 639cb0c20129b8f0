/**
 * Selects the proxy for a request by the rules of Go's `httpproxy`, as dockerd does. Node's own NO_PROXY handling
 * differs: it supports no CIDRs, and a domain does not match its subdomains. Pure.
 */
import { contains, type Ip, parseCidr, parseIp, type Subnet } from "../net/address.ts";
import { invalid } from "../errors.ts";
import { splitHostPort, unbracket } from "../net/host-port.ts";

export interface ProxySettings {
  /** URLs of proxies, "" for none. */
  readonly http: string;
  readonly https: string;
  /** The raw NO_PROXY list: "localhost,.example.com,10.0.0.0/8". */
  readonly none: string;
}

export const noProxies: ProxySettings = { http: "", https: "", none: "" };

/** Explicit settings override the environment. */
export function proxiesFrom(
  given: { readonly [kind in keyof ProxySettings]: string | undefined },
  env: Readonly<Record<string, string | undefined>>,
): ProxySettings {
  const either = (name: string) => env[name] || env[name.toLowerCase()] || "";
  return {
    http: proxyUrl("http-proxy", given.http ?? either("HTTP_PROXY")),
    https: proxyUrl("https-proxy", given.https ?? either("HTTPS_PROXY")),
    none: given.none ?? either("NO_PROXY"),
  };
}

/** "proxy:3128" is meant as http://proxy:3128. */
function proxyUrl(name: string, text: string): string {
  if (text === "") return "";
  const full = /^[a-z][a-z\d]*:\/\//i.test(text) ? text : `http://${text}`;
  const url = URL.canParse(full) ? new URL(full) : undefined;
  if (url?.protocol === "http:" || url?.protocol === "https:") return url.href;
  throw invalid(`--${name} must be an http:// or https:// URL, not ${masked(text)}`);
}

/** Masks the credentials, for display. */
export function masked(proxy: string): string {
  return proxy.replace(/^([a-z\d]+:\/\/)?[^/@]*@/i, (_, scheme = "") => `${scheme}xxxxx:xxxxx@`);
}

const defaultPorts: Readonly<Record<string, string>> = { "http:": "80", "https:": "443" };

export function proxyFor(url: URL, proxies: ProxySettings): string | undefined {
  const proxy = url.protocol === "https:" ? proxies.https : proxies.http;
  if (proxy === "") return undefined;
  const host = unbracket(url.hostname).toLowerCase();
  const port = url.port || defaultPorts[url.protocol] || "";
  return isDirect(host, port, proxies.none) ? undefined : proxy;
}

const loopback = [parseCidr("127.0.0.0/8"), parseCidr("::1/128")].flatMap((cidr) => cidr?.subnet ?? []);
const within = (subnet: Subnet, ip: Ip): boolean => subnet.family === ip.family && contains(subnet, ip);

function isDirect(host: string, port: string, none: string): boolean {
  const ip = parseIp(host);
  if (host === "localhost" || (ip && loopback.some((subnet) => within(subnet, ip)))) return true;
  return none.split(",").some((entry) => matches(entry.trim().toLowerCase(), host, port, ip));
}

function matches(entry: string, host: string, port: string, ip: Ip | undefined): boolean {
  if (entry === "") return false;
  if (entry === "*") return true;
  const cidr = parseCidr(entry);
  if (cidr) return ip !== undefined && within(cidr.subnet, ip);
  const { host: wanted = entry, port: onlyPort } = splitHostPort(entry.replace(/(?<!:):$/, "")) ?? {};
  if (wanted === "" || (onlyPort !== undefined && String(onlyPort) !== port)) return false;
  const address = parseIp(wanted);
  if (address) return ip !== undefined && address.family === ip.family && address.value === ip.value;
  // "example.com" matches the domain and its subdomains; ".example.com" and "*.example.com" match only subdomains.
  const domain = wanted.replace(/^\*(?=\.)/, "");
  return domain.startsWith(".") ? host.endsWith(domain) : host === domain || host.endsWith(`.${domain}`);
}
