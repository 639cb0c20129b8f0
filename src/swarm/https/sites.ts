/** Derives from the services' labels which services serve each domain, and with which certificate and password. Pure. */
import type { Secret, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { plainIp } from "../../base/net/address.ts";
import { namesSameSecret } from "../../base/net/https-conflicts.ts";
import {
  CERTIFICATE_LABEL,
  claimsOf,
  type DomainClaim,
  HTTPS_PROXY,
  isWildcardDomain,
  PASSWORD_LABEL,
  type SecretLabel,
  secretLabels,
  secretOfClaim,
} from "../../base/net/https-labels.ts";
import { STACK_LABEL } from "../../base/policy/identity.ts";
import { isOver } from "../manager/common/tasks.ts";
import { movedClaims, usesEarlierPorts } from "../specs/earlier-ports.ts";
import { nameOf } from "../status/names.ts";
import type { ControlApi } from "../types.ts";
import { certificateInSecret } from "./certificate.ts";
import { type PasswordEntry, usersInSecret } from "./htpasswd.ts";
import { type DomainRecord, domainRecords, type HttpsSettings, httpsSettings } from "./records.ts";
import type { CertificateFacts } from "./types.ts";

export type HttpsSource = Pick<ControlApi, "internalSecrets" | "services" | "service" | "named" | "secrets">;

interface Certificate {
  readonly pem: string;
  readonly facts: CertificateFacts;
}

export interface SiteRoute extends DomainClaim {
  readonly service: Service;
  /** The service's virtual IP on the proxy's network; "" if it has none yet. */
  readonly address: string;
  /** The port of the previous version, if it is another, and tasks of that version still run. */
  readonly earlierPort?: number | undefined;
}

export interface Site {
  readonly domain: string;
  /** One for each path, the shortest first. */
  readonly routes: readonly SiteRoute[];
  /** The other claims of the domain, which get no requests. */
  readonly rivals: readonly SiteRoute[];
  readonly record: DomainRecord;
  /** The name in the label `skein.https.certificate`. Without it, the certificate comes from the CA. */
  readonly secret: string | undefined;
  readonly certificate: Certificate | undefined;
  /** Why the certificate that the labels ask for is not served, and which one is served instead. */
  readonly problem: string | undefined;
  /** `users` is an error message if the secret is not usable. Then no request is admitted. */
  readonly password: { readonly secret: string; readonly users: readonly PasswordEntry[] | string } | undefined;
}

/** The settings, if the proxy's service exists. */
export function enabledSettings(swarm: HttpsSource): HttpsSettings | undefined {
  const settings = httpsSettings(swarm);
  return settings && swarm.service(settings.serviceId) ? settings : undefined;
}

type Claim = Pick<Site, "domain" | "routes" | "rivals" | "record">;
type Labels = Readonly<Record<string, string>>;
type SecretLookup = (name: string) => Secret | undefined;

const labelsOf = ({ service }: SiteRoute): Labels => service.spec?.annotations?.labels ?? {};

/** The secret that a service's label names. In a stack, the stack's own secret of that name comes first. */
export function labelledSecret(labels: Labels, label: SecretLabel, secretNamed: SecretLookup): Secret | undefined {
  const { [label]: name, [STACK_LABEL]: stack } = labels;
  if (name === undefined) return undefined;
  return (stack ? secretNamed(`${stack}_${name}`) : undefined) ?? secretNamed(name);
}

/** The routes whose services name a secret for the domain. The first one's applies. */
const routesWith = (label: SecretLabel, { routes }: Pick<Site, "routes">): SiteRoute[] =>
  routes.filter((route) => secretOfClaim(labelsOf(route), label, route) !== undefined);

function labelsWith(label: SecretLabel, claim: Claim): Labels {
  const [route] = routesWith(label, claim);
  return route ? labelsOf(route) : {};
}

/** A deploy changes the services' labels one by one, and a rollback only one service's, so they can disagree. */
export const labelDisagreements = (site: Pick<Site, "routes">): string[] =>
  secretLabels.flatMap((label) => {
    const [first, ...others] = routesWith(label, site);
    if (!first) return [];
    const name = labelsOf(first)[label] ?? "";
    const other = others.find((route) => !namesSameSecret(labelsOf(first), name, labelsOf(route)[label] ?? ""));
    if (!other) return [];
    return `${label} of service ${nameOf(other.service)} is ignored for ${first.domain}, because ${nameOf(first.service)} names the secret ${name}`;
  });

/** The users in the secret that a service's label names, or why it is not usable. */
export function passwordUsers(labels: Labels, secretNamed: SecretLookup): readonly PasswordEntry[] | string {
  const data = labelledSecret(labels, PASSWORD_LABEL, secretNamed)?.spec?.data;
  if (!data) return `secret ${labels[PASSWORD_LABEL]} does not exist`;
  const users = usersInSecret(data);
  return typeof users === "string" ? `secret ${labels[PASSWORD_LABEL]} is not a usable password file: ${users}` : users;
}

/** The certificate that a service's label names, or why it cannot serve the domain. */
export function ownCertificate(labels: Labels, domain: string, secretNamed: SecretLookup) {
  const name = labels[CERTIFICATE_LABEL];
  const data = labelledSecret(labels, CERTIFICATE_LABEL, secretNamed)?.spec?.data;
  if (!data) return `secret ${name} does not exist`;
  const parsed = certificateInSecret(data);
  if (typeof parsed === "string") return `secret ${name} is not a usable certificate: ${parsed}`;
  return parsed.covers(domain) ? parsed : `the certificate in secret ${name} is not for ${domain}`;
}

function fromRecord(stored: DomainRecord["ownCertificate"]): Certificate | undefined {
  if (!stored) return undefined;
  const { pem, serial, issuer, notBefore, notAfter } = stored;
  return { pem, facts: { serial, issuer, notBefore, notAfter } };
}

/** A rollback restores a service's domains, but not the content of its stack's secret. An earlier version may fit them. */
const earlierVersions = (swarm: HttpsSource, current: Secret, domain: string) =>
  swarm
    .secrets()
    .flatMap((secret) => {
      const certificate = secret.versionOf === nameOf(current) && secret.spec && certificateInSecret(secret.spec.data);
      const fits = typeof certificate === "object" && certificate.covers(domain);
      return fits ? { name: `its earlier version ${nameOf(secret)}`, certificate } : [];
    })
    .sort((a, b) => b.certificate.facts.notAfter - a.certificate.facts.notAfter);

/**
 * A domain is served with the certificate that its labels ask for, or else with a valid one that it has had. No other
 * secret is considered, because its key was not meant for the proxies.
 */
function servedCertificate(
  swarm: HttpsSource,
  { domain, record }: Claim,
  labels: Labels,
  now: number,
): Pick<Site, "certificate" | "problem"> {
  const isValid = ({ facts }: Certificate) => facts.notBefore <= now && now <= facts.notAfter;
  const secretNamed = (name: string) => swarm.named("secret", name);
  const issued = fromRecord(record.certificate);
  const automatic = isWildcardDomain(domain) ? `a wildcard needs the label ${CERTIFICATE_LABEL}` : issued;
  const desired = CERTIFICATE_LABEL in labels ? ownCertificate(labels, domain, secretNamed) : automatic;
  const found =
    typeof desired === "string"
      ? { certificate: undefined, problem: desired }
      : { certificate: desired, problem: undefined };
  if (found.certificate && isValid(found.certificate)) return found;
  const secret = labelledSecret(labels, CERTIFICATE_LABEL, secretNamed);
  const fallback = [
    ...(secret ? earlierVersions(swarm, secret, domain) : []),
    { name: "the previous certificate", certificate: fromRecord(record.ownCertificate) },
    { name: "the CA's certificate", certificate: issued },
  ].find(({ certificate }) => certificate && isValid(certificate));
  if (!fallback) return found;
  const invalid = secret
    ? `the certificate in secret ${nameOf(secret)} has expired or is not valid yet`
    : "the CA has issued no valid certificate yet";
  return { certificate: fallback.certificate, problem: `${found.problem ?? invalid}; ${fallback.name} is served` };
}

const createdAt = ({ meta }: Service): number => Number(meta?.createdAt?.seconds ?? 0n);

/** Gives the domain to the stack that has had it, and each path to the service that has had it. Otherwise the oldest wins. */
function winningRoutes(claims: readonly SiteRoute[], { owner, pathOwners = {} }: DomainRecord): SiteRoute[] {
  const claimBy = (among: readonly SiteRoute[], ...ids: (string | undefined)[]) =>
    ids.flatMap((id) => among.filter(({ service }) => service.id === id))[0] ?? among[0];
  const stackOf = (route: SiteRoute | undefined) => (route && labelsOf(route)[STACK_LABEL]) || "";
  const stack = stackOf(claimBy(claims, owner, ...Object.values(pathOwners)));
  const ofStack = claims.filter((claim) => stackOf(claim) === stack);
  return [...Map.groupBy(ofStack, ({ path }) => path)]
    .flatMap(([path, rivals]) => claimBy(rivals, pathOwners[path], owner) ?? [])
    .sort((a, b) => a.path.length - b.path.length || (a.path < b.path ? -1 : 1));
}

/** Returns the claims of each domain, sorted by name. */
export function domainClaims(swarm: HttpsSource): Claim[] {
  const records = domainRecords(swarm);
  const networkId = swarm.named("network", HTTPS_PROXY)?.id;
  const claims = swarm
    .services()
    .flatMap((service) => {
      const vip = service.endpoint?.virtualIps.find((ip) => ip.networkId === networkId && !ip.addr.includes(":"));
      const address = plainIp(vip?.addr ?? "");
      return claimsOf(service.spec?.annotations?.labels).map((claim) => ({ ...claim, service, address }));
    })
    .sort((a, b) => createdAt(a.service) - createdAt(b.service) || a.service.id.localeCompare(b.service.id));
  const sites = [...Map.groupBy(claims, ({ domain }) => domain)].map(([domain, all]): Claim => {
    const record = records.get(domain) ?? {};
    const routes = winningRoutes(all, record);
    return { domain, routes, rivals: all.filter((claim) => !routes.includes(claim)), record };
  });
  return sites.sort((a, b) => (a.domain < b.domain ? -1 : 1));
}

function passwordOf(swarm: HttpsSource, labels: Labels): Site["password"] {
  const secret = labels[PASSWORD_LABEL];
  return secret === undefined
    ? undefined
    : { secret, users: passwordUsers(labels, (name) => swarm.named("secret", name)) };
}

export const sitesOf = (swarm: HttpsSource, now: number): Site[] =>
  domainClaims(swarm).map((claim) => {
    const labels = labelsWith(CERTIFICATE_LABEL, claim);
    return {
      ...claim,
      secret: labels[CERTIFICATE_LABEL],
      ...servedCertificate(swarm, claim, labels, now),
      password: passwordOf(swarm, labelsWith(PASSWORD_LABEL, claim)),
    };
  });

/** The sites as the proxies serve them. */
export function servedSites(swarm: HttpsSource & Pick<ControlApi, "tasks">, now: number): Site[] {
  const withEarlierPort = (route: SiteRoute): SiteRoute => {
    const { service, domain, path } = route;
    const moved = movedClaims(service).find((claim) => claim.domain === domain && claim.path === path);
    const runs = (task: Task) => task.serviceId === service.id && !isOver(task) && usesEarlierPorts(task, service);
    return moved && swarm.tasks().some(runs) ? { ...route, earlierPort: moved.port } : route;
  };
  return sitesOf(swarm, now).map((site) => ({ ...site, routes: site.routes.map(withEarlierPort) }));
}

/** The service that has the requests that a rival asks for. */
export const keeperOf = ({ routes }: Pick<Site, "routes">, rival: SiteRoute): Service =>
  (routes.find(({ path }) => path === rival.path) ?? routes[0] ?? rival).service;
