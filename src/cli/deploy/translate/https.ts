/** Attaches the services that have domains to the HTTPS proxy's network, and finds their conflicts before any change. */
import { isObject, valueAt } from "../../../base/collections/object.ts";
import {
  claimProblems,
  emptyPasswordProblem,
  secretConflicts,
  sharedClaims,
} from "../../../base/net/https-conflicts.ts";
import {
  claimsOf,
  domainsOf,
  HTTPS_PROXY,
  isProxyNetwork,
  type SecretLabel,
  secretLabels,
  secretOfClaim,
} from "../../../base/net/https-labels.ts";
import { STACK_LABEL } from "../../../base/policy/identity.ts";
import type { ServiceDraft, StackDraft } from "./draft.ts";

const domainsIn = ({ source }: ServiceDraft): string[] => domainsOf(source.deploy.labels);

/** Whether the value of a label names this secret, with or without the stack's prefix. */
const isNamed = (secretName: unknown, stack: unknown, label: unknown): boolean =>
  typeof label === "string" && (secretName === label || secretName === `${stack}_${label}`);

export const isSiteSecret = (name: string, { project, services }: StackDraft): boolean =>
  services.some(({ source }) => secretLabels.some((label) => isNamed(name, project.name, source.deploy.labels[label])));

/**
 * Compose omits the secrets that no service mounts. This restores those that a certificate or password label names, from the model
 * with all resources. A Compose that is too old to print that model leaves them out.
 */
export async function withSiteSecrets(config: unknown, loadAll: () => Promise<unknown>): Promise<unknown> {
  const labels = Object.values(valueAt(config, ["services"]) ?? {}).flatMap((service) =>
    secretLabels.flatMap((label) => valueAt(service, ["deploy", "labels", label]) ?? []),
  );
  if (labels.length === 0 || !isObject(config)) return config;
  const all = Object.entries(valueAt(await loadAll().catch(() => config), ["secrets"]) ?? {});
  const named = all.filter(([, secret]) =>
    labels.some((label) => isNamed(valueAt(secret, ["name"]), config.name, label)),
  );
  return { ...config, secrets: { ...Object.fromEntries(named), ...(isObject(config.secrets) && config.secrets) } };
}

/**
 * Gives a service the label that its siblings set for all of its domains. A path would otherwise have no password while
 * its service starts before them, or after they have been removed.
 */
function inheritSecret(label: SecretLabel, service: ServiceDraft, { services }: StackDraft): void {
  const own = service.source.deploy.labels;
  const claims = claimsOf(own).filter((claim) => secretOfClaim({ [label]: "" }, label, claim) !== undefined);
  const holders = claims.map(({ domain }) =>
    services.find(({ source: { deploy } }) =>
      claimsOf(deploy.labels).some((claim) => claim.domain === domain && secretOfClaim(deploy.labels, label, claim)),
    ),
  );
  const [name, ...others] = new Set(holders.map((holder) => holder?.source.deploy.labels[label]));
  if (name === undefined || others.length > 0) return;
  // The managers would refuse to add it while a sibling still names its previous secret.
  const isChanging = holders.some((holder) => (holder?.existing?.Labels[label] ?? name) !== name);
  if (!isChanging || service.existing?.Labels[label] !== undefined) service.labels[label] = name;
}

function* conflictsInFile(service: ServiceDraft, { services, project }: StackDraft): Generator<string> {
  const labels = { ...service.source.deploy.labels, [STACK_LABEL]: project.name };
  yield* claimProblems(
    labels,
    services.map(({ source }) => source.deploy.labels),
  );
  for (const { name, source } of services.slice(0, services.indexOf(service))) {
    for (const [{ domain, path }, rival] of sharedClaims(labels, source.deploy.labels))
      if (path === rival.path) yield `${domain}${path} is also the domain of ${name}`;
    for (const label of secretLabels)
      for (const { problem } of secretConflicts(label, labels, source.deploy.labels, name)) yield problem;
  }
}

export function translateDomains(service: ServiceDraft, stack: StackDraft): void {
  const { swarm, project, objects, findings } = stack;
  const { fields, source } = service;
  const fail = (problem: string) => findings.fail(`${service.place}.deploy.labels`, problem);
  const domains = domainsIn(service);
  for (const problem of new Set(conflictsInFile(service, stack))) fail(problem);
  if (domains.length === 0) return;
  const opening = emptyPasswordProblem(
    project.services[service.name]?.deploy.labels ?? {},
    service.existing?.Labels,
    swarm.services.map(({ Spec }) => Spec.Labels),
    stack.services.map((other) => other.source.deploy.labels),
  );
  if (opening) fail(opening);
  for (const label of secretLabels) inheritSecret(label, service, stack);
  // Without a swarm, `--print` shows the file for one that has HTTPS.
  if (swarm.swarmId !== "" && !swarm.networks.some(({ Labels }) => isProxyNetwork(Labels)))
    fail("a domain needs HTTPS; first run: skein https enable --email ADDRESS");
  if (service.usesHostNetwork) fail("a service on the host's network cannot have a domain");
  if (source.deploy.raw.endpoint_mode === "dnsrr") fail("a service with a domain needs endpoint_mode: vip");
  for (const domain of domains) {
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
