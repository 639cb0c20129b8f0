/** Attaches the services that have domains to the HTTPS proxy's network, and finds their conflicts before any change. */
import { isObject } from "../../../base/collections/object.ts";
import { CERTIFICATE_LABEL, domainsOf, HTTPS_PROXY, isProxyNetwork } from "../../../base/net/https-labels.ts";
import { STACK_LABEL } from "../../../base/policy/identity.ts";
import { valueAt } from "../../../console/edit.ts";
import type { ServiceDraft, StackDraft } from "./draft.ts";

const domainsIn = ({ source }: ServiceDraft): string[] => domainsOf(source.deploy.labels);

/** Whether the value of a certificate label names this secret, with or without the stack's prefix. */
const isNamed = (secretName: unknown, stack: unknown, label: unknown): boolean =>
  typeof label === "string" && (secretName === label || secretName === `${stack}_${label}`);

export const isCertificateSecret = (name: string, { project, services }: StackDraft): boolean =>
  services.some(({ source }) => isNamed(name, project.name, source.deploy.labels[CERTIFICATE_LABEL]));

/**
 * Compose omits the secrets that no service mounts. This restores those that a certificate label names, from the model
 * with all resources. A Compose that is too old to print that model leaves them out.
 */
export async function withCertificateSecrets(config: unknown, loadAll: () => Promise<unknown>): Promise<unknown> {
  const labels = Object.values(valueAt(config, ["services"]) ?? {}).flatMap(
    (service) => valueAt(service, ["deploy", "labels", CERTIFICATE_LABEL]) ?? [],
  );
  if (labels.length === 0 || !isObject(config)) return config;
  const all = Object.entries(valueAt(await loadAll().catch(() => config), ["secrets"]) ?? {});
  const named = all.filter(([, secret]) =>
    labels.some((label) => isNamed(valueAt(secret, ["name"]), config.name, label)),
  );
  return { ...config, secrets: { ...Object.fromEntries(named), ...(isObject(config.secrets) && config.secrets) } };
}

export function translateDomains(service: ServiceDraft, stack: StackDraft): void {
  const { swarm, project, objects, findings } = stack;
  const { fields, source } = service;
  const fail = (problem: string) => findings.fail(`${service.place}.deploy.labels`, problem);
  const domains = domainsIn(service);
  if (domains.length === 0) return;
  // Without a swarm, `--print` shows the file for one that has HTTPS.
  if (swarm.swarmId !== "" && !swarm.networks.some(({ Labels }) => isProxyNetwork(Labels)))
    fail("a domain needs HTTPS; first run: skein https enable --email ADDRESS");
  if (service.usesHostNetwork) fail("a service on the host's network cannot have a domain");
  if (source.deploy.raw.endpoint_mode === "dnsrr") fail("a service with a domain needs endpoint_mode: vip");
  for (const domain of domains) {
    const sibling = stack.services.find((other) => domainsIn(other).includes(domain));
    if (sibling && sibling !== service) fail(`${domain} is also the domain of ${sibling.name}`);
    const owner = swarm.services.find(
      ({ Spec: { Labels } }) => Labels[STACK_LABEL] !== project.name && domainsOf(Labels).includes(domain),
    );
    // After a rollback, two stacks may claim a domain. That must not block the deploys of either.
    if (owner && !domainsOf(service.existing?.Labels).includes(domain))
      fail(`domain ${domain} is already in use by service ${owner.Spec.Name}`);
  }
  const own = isObject(fields.networks)
    ? fields.networks
    : Object.fromEntries([fields.networks].flat().map((key) => [key, {}]));
  const names = Object.keys(own).map((key) => objects.networks[key]?.name);
  if (names.every((name) => name === HTTPS_PROXY || name === "bridge"))
    fail("a service with a domain needs an overlay network of its own; list one, such as default, under its networks");
  if (names.includes(HTTPS_PROXY)) return;
  // The project may have a network of its own under the plain key.
  const key = HTTPS_PROXY in project.networks ? `${HTTPS_PROXY}.proxy` : HTTPS_PROXY;
  objects.networks[key] = { name: HTTPS_PROXY, external: true };
  fields.networks = { ...own, [key]: {} };
}
