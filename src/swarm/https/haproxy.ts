/**
 * Renders the files of HAProxy's configuration. Pure.
 *
 * HAProxy's buffer (`tune.bufsize`) limits a message's headers to 31 KiB, and its default `tune.http.maxhdr` to about
 * 100 lines. Connections that predate a reload are closed a day after it (`hard-stop-after`).
 */
import { hash } from "node:crypto";
import { nameOf } from "../status/names.ts";
import { accountThumbprint } from "./certificate.ts";
import { counterConfiguration } from "./haproxy-counters.ts";
import { passwordConfiguration } from "./haproxy-passwords.ts";
import { pageCheckFrontend } from "./page-check.ts";
import type { HttpsSettings } from "./records.ts";
import type { Site, SiteRoute } from "./sites.ts";
import { type SwarmAddresses, trustMap } from "./trust.ts";

/** The container's ports, for which HAProxy needs no capability. */
export const proxyPorts = { http: 8080, https: 8443 } as const;
/** The ports for IPv6 clients, whose connections begin with a PROXY protocol header. */
export const relayPorts = { http: 8081, https: 8444 } as const;
export const CHALLENGE_PATH = "/.well-known/acme-challenge/";
const HEALTH_PATH = "/.well-known/skein/health";
/**
 * HAProxy listens on an abstract socket with this prefix and the hash of its configuration. A worker closes it when a
 * reload replaces the worker, so `/proc/net/unix` shows what is being served without an administration port.
 */
export const SERVED_SOCKET = "skein-https-";
/** The client's address is looked for behind this many trusted proxies. */
const TRUSTED_HOPS = 3;
/** A connection to a service gets requests for at most this long, because only a new one goes through the load balancer. */
const REUSE_MS = 250;
/** The connections of earlier periods count as idle until they are purged. Without room for them, HAProxy pools no new one. */
const IDLE_SURPLUS = 256;
/** Every other attempt may be refused. */
const RETRIES_WITH_TWO_PORTS = 20;

export interface ProxyConfiguration {
  readonly hash: string;
  readonly files: Readonly<Record<string, string>>;
}

const page = (title: string, text: string) =>
  `content-type "text/html; charset=utf-8" string "<!doctype html><title>${title}</title><h1>${title}</h1><p>${text}</p>"`;

const common = `global
  default-path config
  log stdout format raw daemon
  hard-stop-after 24h
  fd-hard-limit 65536
  tune.bufsize 32768
  ssl-default-bind-options ssl-min-ver TLSv1.2
${counterConfiguration.global}
defaults
  mode http
  log global
  log-format '%ci [%tr] %{+Q+E}[var(txn.host)] "%HM %{+E}HPO %HV" %ST %B %Ta %[be_name,field(1,:,2)] %ts'
  option dontlognull
  # A reload would otherwise close idle connections on which a request is already under way.
  option idle-close-on-response
  option abortonclose
  # Each attempt goes to the virtual IP again, and so to any of the tasks.
  timeout connect 1s
  retries 5
  timeout http-request 30s
  timeout http-keep-alive 2m
  # These limit silence, not duration.
  timeout client 1h
  timeout server 1h
  timeout tunnel 24h
  timeout client-fin 30s
  http-error status 503 ${page("503 Service Unavailable", "This site is not available right now. Please try again later.")} hdr retry-after 10 hdr cache-control no-store
`;

const SET_HOST = "http-request set-var(txn.host) req.hdr(host),host_only,rtrim(.)";

/** Takes the client's scheme and address from the headers of trusted proxies. */
const behindProxies = [
  "acl trusted src,map_ip(trusted.map) -m str yes",
  "http-request set-var(txn.secure) bool(true) if trusted { req.hdr(x-forwarded-proto,-1) -i https wss }",
  "http-request set-var(txn.secure) bool(false) if trusted { req.hdr(x-forwarded-proto,-1) -i http ws }",
  ...Array.from(
    { length: TRUSTED_HOPS },
    (_, hop) => `http-request set-src req.hdr_ip(x-forwarded-for,-${hop + 1}) if trusted`,
  ),
].join("\n  ");

function frontend(
  { accountKey, trustedProxies }: Pick<HttpsSettings, "accountKey" | "trustedProxies">,
  { ingress }: SwarmAddresses,
  passwordRules: string,
): string {
  return `frontend web
  bind :${proxyPorts.http},:${relayPorts.http}
  bind :${proxyPorts.https},:${relayPorts.https} ssl crt-list certificates.list strict-sni alpn h2,http/1.1
  # On ingress, the task's firewall admits only the nodes to these ports.
  acl relayed dst_port ${relayPorts.http} ${relayPorts.https}
  tcp-request connection reject if relayed ${ingress.length > 0 ? `!{ src ${ingress.join(" ")} }` : ""}
  tcp-request connection expect-proxy layer4 if relayed
  http-request set-var(txn.secure) ssl_fc
  ${trustedProxies.length > 0 ? behindProxies : ""}
  ${SET_HOST}
  http-request set-log-level silent if { path ${HEALTH_PATH} }
  http-request return status 200 content-type text/plain string ok hdr cache-control no-store if { path ${HEALTH_PATH} }
  http-request return status 200 content-type text/plain lf-string "%[path,field(-1,/)].${accountThumbprint(accountKey)}" if { path_reg '^${CHALLENGE_PATH.replace(".", "[.]")}[A-Za-z0-9_-]+$' }
  http-request set-var(txn.site) var(txn.host),map_str(sites.map)
  http-request set-var(txn.site) var(txn.host),regsub('^[a-z0-9_-]+[.]','*.'),map_str(sites.map) unless { var(txn.site) -m found }
  http-request return status 404 ${page("404 Not Found", "No site has this domain.")} unless { var(txn.site) -m found }
  http-request set-var(req.path) path
  http-request set-var(txn.backend) var(txn.site),concat(,req.path,/),map_beg(routes.map)
  http-request redirect location %[var(txn.backend)]%[pathq] code 308 if { var(txn.backend) -m beg https:// }
  http-request redirect location https://%[var(txn.host)]%[pathq] code 308 unless { var(txn.secure) -m bool }
${passwordRules}  http-request return status 404 ${page("404 Not Found", "No service has this path.")} unless { var(txn.backend) -m found }
${counterConfiguration.rules}  http-request del-header '^(forwarded|x[-_]real[-_]ip|x[-_]forwarded[-_](for|host|port|prefix|proto|protocol|scheme|server|ssl))$' -m reg
  http-request set-header x-forwarded-for %[src]
  http-request set-header x-real-ip %[src]
  http-request set-header x-forwarded-proto https
  http-request set-header x-forwarded-port 443
  http-request set-header x-forwarded-host %[req.hdr(host)]
  acl has_body req.hdr_val(content-length) gt 0
  acl has_body req.hdr(transfer-encoding) -m found
  acl has_body req.body_len gt 0
  acl safe method GET HEAD OPTIONS
  acl upgrade req.hdr(upgrade) -m found
  # In HTTP/2, no header need announce a body.
  http-request wait-for-body time 1m at-least 1 if safe !has_body !upgrade
  # Once the body is complete, a silent client is not timed.
  http-request set-timeout client 1m if has_body or !safe
  use_backend %[var(txn.backend)]:pool if safe !has_body !upgrade
  use_backend %[var(txn.backend)]
`;
}

const backendName = ({ service, port, earlierPort }: SiteRoute): string =>
  `${nameOf(service)}:${port}${earlierPort ? `-${earlierPort}` : ""}`;

/** The virtual IP leads to a task of either version, which refuses the other's port. So the attempts alternate. */
const earlierServer = ({ address, earlierPort }: SiteRoute): string =>
  earlierPort
    ? `  server earlier ${address}:${earlierPort}
  balance roundrobin
  option redispatch 1
  retries ${RETRIES_WITH_TWO_PORTS}
`
    : "";

/**
 * A pooled connection loses a request when its task exits, so only requests that may be repeated use the pool. HAProxy
 * has one limit for repeating a request and for connecting again. The pool's only retry therefore goes through a local
 * socket to the other backend, which tries several new connections, but sends a request once.
 */
function backends(route: SiteRoute): string {
  const name = backendName(route);
  if (!route.address) return `backend ${name}\n\nbackend ${name}:pool\n`;
  const vip = `server vip ${route.address}:${route.port}`;
  return `listen ${name}
  bind abns@retry-${name} accept-proxy
  ${SET_HOST}
  option http-server-close
  ${vip}
${earlierServer(route)}
backend ${name}:pool
  balance first
  http-reuse always
  retries 1
  retry-on conn-failure empty-response
  option redispatch 1
  http-response set-log-level silent if { srv_name retry }
  ${vip} pool-conn-name date(0,ms),div(${REUSE_MS}) pool-purge-delay ${REUSE_MS}ms pool-low-conn ${IDLE_SURPLUS}
  server retry abns@retry-${name} send-proxy-v2 pool-max-conn 0
`;
}

const lines = (items: readonly string[]): string => items.map((item) => `${item}\n`).join("");

export function proxyConfiguration(
  settings: Pick<HttpsSettings, "accountKey" | "trustedProxies">,
  sites: readonly Site[],
  swarm: SwarmAddresses,
): ProxyConfiguration {
  const files: Record<string, string> = {};
  const certificates = sites.flatMap(({ domain, certificate }) => {
    if (!certificate) return [];
    const file = `${hash("sha256", certificate.pem).slice(0, 32)}.pem`;
    files[file] = certificate.pem;
    return `${file} ${domain}`;
  });
  files["certificates.list"] = lines(certificates);
  files["sites.map"] = lines(sites.map(({ domain }) => `${domain} ${domain}`));
  // The longest prefix comes first, and the slash ends it at a segment's boundary.
  const routes = sites.flatMap((site) => site.routes.toReversed());
  const targetOf = (route: SiteRoute) => (route.redirect ? `https://${route.redirect}` : backendName(route));
  files["routes.map"] = lines(routes.map((route) => `${route.domain}${route.path}/ ${targetOf(route)}`));
  const passwords = passwordConfiguration(sites, page);
  files["passwords.map"] = lines(passwords.map);
  files["trusted.map"] = lines(trustMap(settings.trustedProxies, swarm));
  const sections = [
    frontend(settings, swarm, passwords.rules),
    ...new Set(routes.map(backends)),
    ...passwords.sections,
    counterConfiguration.section,
    pageCheckFrontend,
  ];
  const main = [common, ...sections].join("\n");
  const digest = hash("sha256", JSON.stringify([main, files])).slice(0, 32);
  files["haproxy.cfg"] = `${main}
frontend served
  bind abns@${SERVED_SOCKET}${digest}
  tcp-request connection reject
`;
  return { hash: digest, files };
}
