/** Parses the `skein.https.*` labels, and names the proxy that serves them. docs/https.md describes them. */

type Labels = Readonly<Record<string, string>>;

/** The name of both the proxy's service and its network. */
export const HTTPS_PROXY = "skein-https";
export const CERTIFICATE_LABEL = "skein.https.certificate";
export const PASSWORD_LABEL = "skein.https.password";
export const REDIRECTS_LABEL = "skein.https.redirects";
export const PROXY_NETWORK_LABEL = "skein.https.network";
/** Not a label of services: the managers add it to a task that they send to a node (`swarm/specs/earlier-ports.ts`). */
export const EARLIER_PORTS_LABEL = "skein.https.earlier-ports";

/** The labels that name a secret. Each applies to the service's domains with all of their paths. */
export const secretLabels = [CERTIFICATE_LABEL, PASSWORD_LABEL] as const;
export type SecretLabel = (typeof secretLabels)[number];

const MAX_DOMAINS = 100;
const MAX_PATH_LENGTH = 200;

/** An empty password label means no password. No stored service has one. */
export function withoutEmptyPassword(labels: Labels): Record<string, string> {
  const { [PASSWORD_LABEL]: password, ...others } = labels;
  return password === "" ? others : { ...labels };
}

/** Whether a network is the one on which the proxy reaches the services. */
export const isProxyNetwork = (labels: Labels = {}): boolean => labels[PROXY_NETWORK_LABEL] === "true";

/** Only such names become configuration text, file names and arguments. */
export const isDomain = (name: string): boolean =>
  name.length <= 253 && /^(?:[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?\.)+[a-z](?:[a-z0-9-]{0,61}[a-z0-9])$/.test(name);

export const isWildcardDomain = (domain: string): boolean => domain.startsWith("*.");

interface DomainPath {
  readonly domain: string;
  /** A prefix such as `/api`, or "" for the whole domain. */
  readonly path: string;
}

export interface DomainLabel {
  readonly label: string;
  readonly port: number;
  readonly entries: readonly DomainPath[];
}

/** The requests that a service asks for. */
export interface DomainClaim extends DomainPath {
  readonly port: number;
  /** The domain to which they are redirected. `port` is then that domain's. */
  readonly redirect?: string;
}

function entryProblem({ domain, path }: DomainPath): string | undefined {
  if (!isDomain(domain.replace(/^\*\./, ""))) {
    if (domain.includes("*")) return "a wildcard is the whole first part of a name, as in *.example.com";
    if (/[^\0-\x7f]/.test(domain)) return "write an international name in its ASCII form, which starts with xn--";
    return "must be domain names separated by commas, such as shop.example.com, without a scheme or port";
  }
  if (path.length <= MAX_PATH_LENGTH && /^(?:\/(?!\.\.?(?:\/|$))(?:[\w.~@:+=-]|%[0-9A-F]{2})+)*$/.test(path))
    return undefined;
  return `a path is a prefix such as /api, without wildcards or a query, of at most ${MAX_PATH_LENGTH} letters, digits, -._~@:+= and escapes such as %C3`;
}

function parseEntries(label: string, text: string): DomainPath[] | string {
  const names = text.split(",").map((name) => name.replace(/^ +| +$/g, ""));
  if (names.length > MAX_DOMAINS) return `label ${label} lists more than ${MAX_DOMAINS} domains`;
  const entries = new Map<string, DomainPath>();
  for (const name of names) {
    const [host = ""] = name.split("/");
    const domain = host.replace(/[A-Z]/g, (letter) => letter.toLowerCase()).replace(/\.$/, "");
    const entry = { domain, path: name.slice(host.length).replace(/\/$/, "") };
    const problem =
      label === REDIRECTS_LABEL && entry.path !== "" && !entryProblem(entry)
        ? "only whole domains are redirected"
        : entryProblem(entry);
    if (problem) return `invalid value of label ${label}: ${JSON.stringify(name)}: ${problem}`;
    entries.set(domain + entry.path, entry);
  }
  return [...entries.values()];
}

/** Returns the parsed label, or an error message. */
function parseDomainLabel(label: string, text: string): DomainLabel | string {
  const port = Number(/^skein\.https\.([1-9]\d{0,4})\.domains$/.exec(label)?.[1]);
  if (!(port <= 65_535))
    return `invalid label ${label}: it needs the TCP port of the container, as in skein.https.3000.domains`;
  const entries = parseEntries(label, text);
  return typeof entries === "string" ? entries : { label, port, entries };
}

export function domainLabelProblem(label: string, text: string): string | undefined {
  const parsed = label === REDIRECTS_LABEL ? parseEntries(label, text) : parseDomainLabel(label, text);
  return typeof parsed === "string" ? parsed : undefined;
}

/** A service's valid domain labels, by port. */
export const domainLabels = (labels: Labels = {}): DomainLabel[] =>
  Object.entries(labels)
    .flatMap(([label, text]) => (label.startsWith("skein.https.") ? parseDomainLabel(label, text) : []))
    .filter((parsed) => typeof parsed !== "string")
    .sort((a, b) => a.port - b.port);

/** Redirects lead to the service's first domain that is no wildcard. */
export function claimsOf(labels: Labels = {}): DomainClaim[] {
  const served = domainLabels(labels).flatMap(({ port, entries }) => entries.map((entry) => ({ ...entry, port })));
  const target = served.find(({ domain }) => !isWildcardDomain(domain));
  const text = labels[REDIRECTS_LABEL];
  const redirected = text === undefined ? [] : parseEntries(REDIRECTS_LABEL, text);
  if (!target || typeof redirected === "string") return served;
  return [...served, ...redirected.map((entry) => ({ ...entry, port: target.port, redirect: target.domain }))];
}

export const domainsOf = (labels: Labels = {}): string[] => [...new Set(claimsOf(labels).map(({ domain }) => domain))];

/** The secret that a service's label names for one of its claims. A redirect needs no password. */
export const secretOfClaim = (labels: Labels, label: SecretLabel, { redirect }: DomainClaim): string | undefined =>
  label === PASSWORD_LABEL && redirect !== undefined ? undefined : labels[label];
