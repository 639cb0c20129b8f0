/** Refuses writes that the proxy could not serve, or that would take a domain or a certificate from a site. Pure. */
import type { Secret, Service } from "#proto/docker/swarmkit/objects_pb.js";
import { EndpointSpec_ResolutionMode, type NetworkSpec, type ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import {
  CERTIFICATE_LABEL,
  domainsOf,
  HTTPS_PROXY,
  isProxyNetwork,
  PROXY_NETWORK_LABEL,
} from "../../base/net/https-labels.ts";
import { STACK_LABEL } from "../../base/policy/identity.ts";
import { isDenyNetwork, POLICY_DEFAULT_LABEL } from "../../base/policy/labels.ts";
import { isJob } from "../manager/tasks.ts";
import { networkIdsOf } from "../policy/specs.ts";
import { nameOf } from "../status/names.ts";
import { isInternalSecret } from "../store/internal-secrets.ts";
import type { Reader } from "../store/memory.ts";
import { certificateInSecret } from "./certificate.ts";
import { certificateSecret, domainClaims, enabledSettings, type HttpsSource, ownCertificate } from "./sites.ts";

const labelsOf = (spec: ServiceSpec | undefined) => spec?.annotations?.labels ?? {};

const secretIn = (view: Reader) => (name: string) => {
  const secret = view.byName("secret", name);
  return secret && nameOf(secret) === name && !isInternalSecret(secret) ? secret : undefined;
};

const isAttached = (spec: ServiceSpec | undefined, view: Reader): boolean =>
  networkIdsOf(spec).some((id) => isProxyNetwork(view.get("network", id)?.spec?.annotations?.labels));

/** A task that joins an overlay leaves the default bridge, so beside the proxy's network that one does not count. */
const hasOwnNetwork = (spec: ServiceSpec, view: Reader): boolean =>
  networkIdsOf(spec).some((id) => {
    const { name, labels } = view.get("network", id)?.spec?.annotations ?? {};
    return name !== "bridge" && !isProxyNetwork(labels);
  });

function* problemsOf(spec: ServiceSpec, view: Reader, stored: Service | undefined): Generator<string> {
  const labels = labelsOf(spec);
  const domains = domainsOf(labels);
  if (isAttached(spec, view) && !hasOwnNetwork(spec, view) && spec.annotations?.name !== HTTPS_PROXY) {
    yield `network ${HTTPS_PROXY} only brings the proxy's requests in, so the service also needs an overlay network of its ` +
      "own: create one with 'docker network create --driver overlay NAME' and add it, or in a stack file also list 'default'";
  }
  if (domains.length === 0) {
    // A service that loses its last domain may stay on the network, where it can reach nothing.
    const joins = isAttached(spec, view) && ![stored?.spec, stored?.previousSpec].some((old) => isAttached(old, view));
    if (joins && spec.annotations?.name !== HTTPS_PROXY)
      yield `network ${HTTPS_PROXY} is only for services with a label such as skein.https.3000.domains`;
    return;
  }
  if (isJob({ spec })) yield "a job cannot have a domain";
  if (spec.endpoint?.mode === EndpointSpec_ResolutionMode.DNSRR)
    yield "a service with a domain needs endpoint mode vip, because the proxy connects to its virtual IP";
  if (networkIdsOf(spec).includes(view.byName("network", "host")?.id ?? ""))
    yield "a service on the host's network cannot have a domain, because it cannot join the proxy's network";
  if (!isProxyNetwork(view.byName("network", HTTPS_PROXY)?.spec?.annotations?.labels))
    yield "HTTPS is not enabled; run 'skein https enable --email ADDRESS' before you give a service a domain";
  else if (!isAttached(spec, view)) {
    yield `a service with a domain must join the network ${HTTPS_PROXY}: add --network ${HTTPS_PROXY} (--network-add in an ` +
      `update), or in a stack file list ${HTTPS_PROXY} under the service's networks and declare it with 'external: true'`;
  }
  const claimed = new Set<string>();
  for (const domain of domains) {
    if (claimed.has(domain)) yield `domain ${domain} is given to two ports`;
    claimed.add(domain);
    const own = CERTIFICATE_LABEL in labels && ownCertificate(labels, domain, secretIn(view));
    if (typeof own === "string") yield `invalid label ${CERTIFICATE_LABEL}: ${own}`;
  }
  for (const other of view.all("service")) {
    // A deploy updates its services in any order, so a domain that moves within a stack has two claims for a moment.
    const isSameStack = Boolean(labels[STACK_LABEL]) && labels[STACK_LABEL] === labelsOf(other.spec)[STACK_LABEL];
    if (other.id === stored?.id || isSameStack) continue;
    for (const domain of domainsOf(labelsOf(other.spec)))
      if (claimed.has(domain)) yield `domain ${domain} is already in use by service ${nameOf(other)}`;
  }
}

/** Returns the first problem of a spec. One that the stored spec has too must not block, say, a change of scale. */
export function httpsProblem(spec: ServiceSpec, view: Reader, stored: Service | undefined): string | undefined {
  const problems = [...problemsOf(spec, view, stored)];
  const known = new Set(problems.length > 0 && stored?.spec ? problemsOf(stored.spec, view, stored) : []);
  return problems.find((problem) => !known.has(problem));
}

/** The label changes a network's names and policy, which is right only for the network that `enable` creates. */
export function proxyNetworkProblem({ annotations, attachable }: NetworkSpec): string | undefined {
  if (!isProxyNetwork(annotations?.labels)) return undefined;
  if (annotations?.name === HTTPS_PROXY && isDenyNetwork(annotations.labels) && !attachable) return undefined;
  return `label ${PROXY_NETWORK_LABEL} is only for a network named ${HTTPS_PROXY} that has ${POLICY_DEFAULT_LABEL}=deny and is not attachable`;
}

/** The services whose label names this secret. */
export const certificateUsers = (secretId: string, view: Reader): Service[] =>
  view.all("service").filter(({ spec }) => certificateSecret(labelsOf(spec), secretIn(view))?.id === secretId);

/** Why the data must not become the new content of a secret that a site uses as its certificate. */
export function certificateUpdateProblem(secret: Secret, data: Uint8Array, view: Reader): string | undefined {
  const [user] = certificateUsers(secret.id, view);
  const parsed = user && certificateInSecret(data);
  if (!user || typeof parsed !== "string") return undefined;
  return `secret ${nameOf(secret)} is the certificate of service ${nameOf(user)}, and its new content is not usable: ${parsed}`;
}

/** Warnings for the client that has just written a service. */
export function httpsWarnings(service: Service, swarm: HttpsSource): string[] {
  if (domainsOf(labelsOf(service.spec)).length === 0) return [];
  if (!enabledSettings(swarm)) return [`the domains of ${nameOf(service)} are not served until 'skein https enable'`];
  return domainClaims(swarm).flatMap(({ domain, service: owner, rivals }) =>
    rivals.some((rival) => rival.service.id === service.id)
      ? `domain ${domain} stays with service ${nameOf(owner)} until that service gives it up`
      : [],
  );
}
