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
  readonly certificate: { readonly pem: string; readonly facts: CertificateFacts } | undefined;
  /** Why the secret cannot be used. If there is a certificate nevertheless, it is from an earlier version of the secret. */
  readonly problem: string | undefined;
}

/** The settings, if the proxy's service exists. */
export function enabledSettings(swarm: HttpsSource): HttpsSettings | undefined {
  const settings = httpsSettings(swarm);
  return settings && swarm.service(settings.serviceId) ? settings : undefined;
}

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

/** A rollback restores a service's domains, but not the content of its stack's secret. An earlier version may fit them. */
function servedCertificate(swarm: HttpsSource, labels: Labels, domain: string): Pick<Site, "certificate" | "problem"> {
  const secretNamed = (name: string) => swarm.named("secret", name);
  const own = ownCertificate(labels, domain, secretNamed);
  if (typeof own !== "string") return { certificate: own, problem: undefined };
  const current = certificateSecret(labels, secretNamed);
  const [earlier] = swarm
    .secrets()
    .flatMap((secret) => {
      const parsed =
        current && secret.versionOf === nameOf(current) && secret.spec && certificateInSecret(secret.spec.data);
      return typeof parsed === "object" && parsed.covers(domain) ? { name: nameOf(secret), parsed } : [];
    })
    .sort((a, b) => b.parsed.facts.notAfter - a.parsed.facts.notAfter);
  const problem = earlier ? `${own}; its earlier version ${earlier.name} is served, but is kept only for 30 days` : own;
  return { certificate: earlier?.parsed, problem };
}

const createdAt = ({ meta }: Service): number => Number(meta?.createdAt?.seconds ?? 0n);

/** Returns one site for each domain, sorted by name. */
export function sitesOf(swarm: HttpsSource, records = domainRecords(swarm)): Site[] {
  const networkId = swarm.named("network", HTTPS_PROXY)?.id;
  const claims = swarm
    .services()
    .flatMap((service) =>
      domainLabels(service.spec?.annotations?.labels).flatMap(({ port, domains }) =>
        domains.map((domain) => ({ domain, service, port })),
      ),
    )
    .sort((a, b) => createdAt(a.service) - createdAt(b.service) || a.service.id.localeCompare(b.service.id));
  const sites = [...Map.groupBy(claims, ({ domain }) => domain)].flatMap(([domain, rivals]): Site[] => {
    const record = records.get(domain) ?? {};
    const claim = rivals.find(({ service }) => service.id === record.owner) ?? rivals[0];
    if (!claim) return [];
    const labels = claim.service.spec?.annotations?.labels ?? {};
    const secret = labels[CERTIFICATE_LABEL];
    const issued = record.certificate && { pem: record.certificate.pem, facts: factsOf(record.certificate) };
    const found =
      secret === undefined ? { certificate: issued, problem: undefined } : servedCertificate(swarm, labels, domain);
    const vip = claim.service.endpoint?.virtualIps.find((ip) => ip.networkId === networkId && !ip.addr.includes(":"));
    const site = {
      ...claim,
      address: plainIp(vip?.addr ?? ""),
      rivals: rivals.filter((rival) => rival !== claim),
      record,
      secret,
      ...found,
    };
    return [site];
  });
  return sites.sort((a, b) => (a.domain < b.domain ? -1 : 1));
}

const factsOf = ({ serial, issuer, notBefore, notAfter }: CertificateFacts): CertificateFacts => ({
  serial,
  issuer,
  notBefore,
  notAfter,
});
