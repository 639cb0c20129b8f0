/** Derives from the services' labels which service serves each domain, and with which certificate. Pure. */
import type { Secret, Service } from "#proto/docker/swarmkit/objects_pb.js";
import { plainIp } from "../../base/net/address.ts";
import { CERTIFICATE_LABEL, domainLabels, HTTPS_PROXY } from "../../base/net/https-labels.ts";
import { STACK_LABEL } from "../../base/policy/identity.ts";
import { nameOf } from "../status/names.ts";
import type { ControlApi } from "../types.ts";
import { certificateInSecret } from "./certificate.ts";
import { type DomainRecord, domainRecords, type HttpsSettings, httpsSettings } from "./records.ts";
import type { CertificateFacts } from "./types.ts";

export type HttpsSource = Pick<ControlApi, "internalSecrets" | "services" | "service" | "named" | "secrets">;

interface Certificate {
  readonly pem: string;
  readonly facts: CertificateFacts;
}

export interface Site {
  readonly domain: string;
  readonly service: Service;
  readonly port: number;
  /** The service's virtual IP on the proxy's network; "" if it has none yet. */
  readonly address: string;
  /** The other services that claim the domain, and get no requests. */
  readonly rivals: readonly { readonly service: Service; readonly port: number }[];
  readonly record: DomainRecord;
  /** The name in the label `skein.https.certificate`. Without it, the certificate comes from the CA. */
  readonly secret: string | undefined;
  readonly certificate: Certificate | undefined;
  /** Why the certificate that the labels ask for is not served, and which one is served instead. */
  readonly problem: string | undefined;
}

/** The settings, if the proxy's service exists. */
export function enabledSettings(swarm: HttpsSource): HttpsSettings | undefined {
  const settings = httpsSettings(swarm);
  return settings && swarm.service(settings.serviceId) ? settings : undefined;
}

type Claim = Omit<Site, "certificate" | "problem">;
type Labels = Readonly<Record<string, string>>;
type SecretLookup = (name: string) => Secret | undefined;

/** The secret that a service's label names. In a stack, the stack's own secret of that name comes first. */
export function certificateSecret(labels: Labels, secretNamed: SecretLookup): Secret | undefined {
  const { [CERTIFICATE_LABEL]: name, [STACK_LABEL]: stack } = labels;
  if (name === undefined) return undefined;
  return (stack ? secretNamed(`${stack}_${name}`) : undefined) ?? secretNamed(name);
}

/** The certificate that a service's label names, or why it cannot serve the domain. */
export function ownCertificate(labels: Labels, domain: string, secretNamed: SecretLookup) {
  const name = labels[CERTIFICATE_LABEL];
  const data = certificateSecret(labels, secretNamed)?.spec?.data;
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
  { service, domain, record }: Claim,
  now: number,
): Pick<Site, "certificate" | "problem"> {
  const labels = service.spec?.annotations?.labels ?? {};
  const isValid = ({ facts }: Certificate) => facts.notBefore <= now && now <= facts.notAfter;
  const secretNamed = (name: string) => swarm.named("secret", name);
  const issued = fromRecord(record.certificate);
  const desired = CERTIFICATE_LABEL in labels ? ownCertificate(labels, domain, secretNamed) : issued;
  const found =
    typeof desired === "string"
      ? { certificate: undefined, problem: desired }
      : { certificate: desired, problem: undefined };
  if (found.certificate && isValid(found.certificate)) return found;
  const secret = certificateSecret(labels, secretNamed);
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

/** Returns the winning claim of each domain, sorted by name. */
export function domainClaims(swarm: HttpsSource): Claim[] {
  const records = domainRecords(swarm);
  const networkId = swarm.named("network", HTTPS_PROXY)?.id;
  const claims = swarm
    .services()
    .flatMap((service) =>
      domainLabels(service.spec?.annotations?.labels).flatMap(({ port, domains }) =>
        domains.map((domain) => ({ domain, service, port })),
      ),
    )
    .sort((a, b) => createdAt(a.service) - createdAt(b.service) || a.service.id.localeCompare(b.service.id));
  const sites = [...Map.groupBy(claims, ({ domain }) => domain)].flatMap(([domain, rivals]): Claim[] => {
    const record = records.get(domain) ?? {};
    const claim = rivals.find(({ service }) => service.id === record.owner) ?? rivals[0];
    if (!claim) return [];
    const labels = claim.service.spec?.annotations?.labels ?? {};
    const secret = labels[CERTIFICATE_LABEL];
    const vip = claim.service.endpoint?.virtualIps.find((ip) => ip.networkId === networkId && !ip.addr.includes(":"));
    const site = {
      ...claim,
      address: plainIp(vip?.addr ?? ""),
      rivals: rivals.filter((rival) => rival !== claim),
      record,
      secret,
    };
    return [site];
  });
  return sites.sort((a, b) => (a.domain < b.domain ? -1 : 1));
}

export const sitesOf = (swarm: HttpsSource, now: number): Site[] =>
  domainClaims(swarm).map((claim) => ({ ...claim, ...servedCertificate(swarm, claim, now) }));
