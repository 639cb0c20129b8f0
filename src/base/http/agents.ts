/** HTTP agents for outgoing requests, with the proxy and the certificates configured for each host. */
import { Agent as HttpAgent } from "node:http";
import { Agent as HttpsAgent } from "node:https";
import { createSecureContext, type SecureContext } from "node:tls";
import { secureContextFor } from "./certificates.ts";
import { masked, noProxies, type ProxySettings, proxyFor } from "./proxy.ts";

let proxies = noProxies;

/** The setting applies to every request of this process. */
export function useProxies(settings: ProxySettings): void {
  proxies = settings;
}

/** Attributes connection errors to the proxy, and masks its password. */
export function explainProxy(error: Error, url: URL): Error {
  const proxy = proxyFor(url, proxies);
  if (proxy === undefined) return error;
  error.message = error.message.replaceAll(proxy, masked(proxy));
  if (/^(?:connect|getaddrinfo) /.test(error.message)) error.message = `proxy ${masked(proxy)}: ${error.message}`;
  return error;
}

/** Proxy variables for child processes such as git, in the forms that Go and curl read. */
export function proxyEnvironment(): Record<string, string> {
  const given = { HTTP_PROXY: proxies.http, HTTPS_PROXY: proxies.https, NO_PROXY: proxies.none };
  const set = Object.entries(given).filter(([, value]) => value !== "");
  // curl, and therefore git, reads only the lowercase http_proxy.
  return Object.fromEntries(
    set.flatMap(([name, value]) => [[name, value] as const, [name.toLowerCase(), value] as const]),
  );
}

/** Connections that wait for another request close after this time. */
const IDLE_MS = 5_000;
const httpAgents = new Map<string, HttpAgent>();
/** Keyed by TLS context, so that changed certificates get new connections. */
const httpsAgents = new WeakMap<SecureContext, Map<string, HttpsAgent>>();

function getOrCreate<K, V>(map: Map<K, V>, key: K, make: () => V): V {
  const value = map.get(key) ?? make();
  map.set(key, value);
  return value;
}

/** Returns the agent for a URL, or undefined if Node's default agent will do. */
export function agentFor(url: URL, insecure: boolean, ca?: string): HttpAgent | undefined {
  const proxy = proxyFor(url, proxies);
  const common = { keepAlive: true, timeout: IDLE_MS };
  if (url.protocol !== "https:") {
    if (proxy === undefined) return undefined;
    return getOrCreate(httpAgents, proxy, () => new HttpAgent({ ...common, proxyEnv: { HTTP_PROXY: proxy } }));
  }
  const secureContext = ca ? createSecureContext({ ca, allowPartialTrustChain: true }) : secureContextFor(url.host);
  const agents = httpsAgents.get(secureContext) ?? new Map<string, HttpsAgent>();
  httpsAgents.set(secureContext, agents);
  return getOrCreate(agents, `${insecure} ${proxy ?? ""}`, () => {
    const tls = { secureContext, rejectUnauthorized: !insecure };
    return new HttpsAgent({ ...common, ...tls, ...(proxy !== undefined && { proxyEnv: { HTTPS_PROXY: proxy } }) });
  });
}
