/** Parses the `skein.https.*` labels, and names the proxy that serves them. docs/https.md describes them. */

type Labels = Readonly<Record<string, string>>;

/** The name of both the proxy's service and its network. */
export const HTTPS_PROXY = "skein-https";
export const CERTIFICATE_LABEL = "skein.https.certificate";
export const PROXY_NETWORK_LABEL = "skein.https.network";

const MAX_DOMAINS = 100;

/** Whether a network is the one on which the proxy reaches the services. */
export const isProxyNetwork = (labels: Labels = {}): boolean => labels[PROXY_NETWORK_LABEL] === "true";

/** Only such names become configuration text, file names and arguments. */
export const isDomain = (name: string): boolean =>
  name.length <= 253 && /^(?:[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?\.)+[a-z](?:[a-z0-9-]{0,61}[a-z0-9])$/.test(name);

export interface DomainLabel {
  readonly label: string;
  readonly port: number;
  readonly domains: readonly string[];
}

function domainProblem(name: string): string | undefined {
  if (isDomain(name)) return undefined;
  if (name.startsWith("*")) return "wildcards are not supported; list each domain";
  if (/[^\0-\x7f]/.test(name)) return "write an international name in its ASCII form, which starts with xn--";
  return "must be domain names separated by commas, such as shop.example.com, without a scheme, port or path";
}

/** Returns the parsed label, or an error message. */
export function parseDomainLabel(label: string, text: string): DomainLabel | string {
  const port = Number(/^skein\.https\.([1-9]\d{0,4})\.domains$/.exec(label)?.[1]);
  if (!(port <= 65_535))
    return `invalid label ${label}: it needs the TCP port of the container, as in skein.https.3000.domains`;
  const names = text.split(",").map((name) => name.replace(/^ +| +$/g, ""));
  if (names.length > MAX_DOMAINS) return `label ${label} lists more than ${MAX_DOMAINS} domains`;
  const domains = names.map((name) => name.replace(/[A-Z]/g, (letter) => letter.toLowerCase()).replace(/\.$/, ""));
  for (const [index, domain] of domains.entries()) {
    const problem = domainProblem(domain);
    if (problem) return `invalid value of label ${label}: ${JSON.stringify(names[index])}: ${problem}`;
  }
  return { label, port, domains: [...new Set(domains)] };
}

/** A service's valid domain labels, by port. */
export const domainLabels = (labels: Labels = {}): DomainLabel[] =>
  Object.entries(labels)
    .flatMap(([label, text]) => (label.startsWith("skein.https.") ? parseDomainLabel(label, text) : []))
    .filter((parsed) => typeof parsed !== "string")
    .sort((a, b) => a.port - b.port);

export const domainsOf = (labels: Labels = {}): string[] => domainLabels(labels).flatMap(({ domains }) => domains);
