/** Refuses writes that the proxy could not serve, or that would take a domain, a certificate or a password from a site. Pure. */
import type { Secret, Service } from "#proto/docker/swarmkit/objects_pb.js";
import { EndpointSpec_ResolutionMode, type NetworkSpec, type ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { claimProblems, secretConflicts, sharedClaims } from "../../base/net/https-conflicts.ts";
import {
  CERTIFICATE_LABEL,
  domainsOf,
  HTTPS_PROXY,
  isProxyNetwork,
  PASSWORD_LABEL,
  PROXY_NETWORK_LABEL,
  type SecretLabel,
  secretLabels,
} from "../../base/net/https-labels.ts";
import { STACK_LABEL } from "../../base/policy/identity.ts";
import { isDenyNetwork, POLICY_DEFAULT_LABEL } from "../../base/policy/labels.ts";
import { isJob } from "../manager/common/tasks.ts";
import { networkIdsOf } from "../policy/specs.ts";
import { nameOf } from "../status/names.ts";
import { isInternalSecret } from "../store/internal-secrets.ts";
import type { Reader } from "../store/memory.ts";
import { certificateInSecret } from "./certificate.ts";
import { usersInSecret } from "./htpasswd.ts";
import { labelledSecret, ownCertificate, passwordUsers } from "./sites.ts";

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

/** A deploy updates its services in any order, so some conflicts within a stack must be accepted for a moment. */
function* conflictsWith(other: Service, spec: ServiceSpec, stored: Service | undefined): Generator<string> {
  const labels = labelsOf(spec);
  const theirs = labelsOf(other.spec);
  const stack = labels[STACK_LABEL] ?? "";
  const isSameStack = stack === (theirs[STACK_LABEL] ?? "");
  for (const [{ domain, path }, rival] of sharedClaims(labels, theirs)) {
    const inUse = `is already in use by service ${nameOf(other)}`;
    if (path !== rival.path && !isSameStack)
      yield `domain ${domain} ${inUse}, and all of its paths belong to one stack`;
    // Within a stack, a domain that moves has two claims.
    if (path === rival.path && !(isSameStack && stack)) yield `domain ${domain}${path} ${inUse}`;
  }
  const before = labelsOf(stored?.spec);
  for (const label of secretLabels) {
    // Of two services that both name the domain's secret, one is the first to name its successor.
    for (const { domain, problem } of secretConflicts(label, labels, theirs, nameOf(other)))
      if (!(label in before && domainsOf(before).includes(domain))) yield problem;
  }
}

function* problemsOf(spec: ServiceSpec, view: Reader, stored: Service | undefined): Generator<string> {
  const labels = labelsOf(spec);
  const domains = domainsOf(labels);
  if (isAttached(spec, view) && !hasOwnNetwork(spec, view) && spec.annotations?.name !== HTTPS_PROXY) {
    yield `network ${HTTPS_PROXY} only brings the proxy's requests in, so the service also needs an overlay network of its ` +
      "own: create one with 'docker network create --driver overlay NAME' and add it, or in a stack file also list 'default'";
  }
  const others = domains.length === 0 ? [] : view.all("service").filter(({ id }) => id !== stored?.id);
  yield* claimProblems(
    labels,
    others.map((other) => labelsOf(other.spec)),
  );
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
  for (const domain of domains) {
    const own = CERTIFICATE_LABEL in labels && ownCertificate(labels, domain, secretIn(view));
    if (typeof own === "string") yield `invalid label ${CERTIFICATE_LABEL}: ${own}`;
  }
  const users = PASSWORD_LABEL in labels && passwordUsers(labels, secretIn(view));
  if (typeof users === "string") yield `invalid label ${PASSWORD_LABEL}: ${users}`;
  for (const other of others) yield* conflictsWith(other, spec, stored);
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

const usersByLabel = (label: SecretLabel, secretId: string, view: Reader): Service[] =>
  view.all("service").filter(({ spec }) => labelledSecret(labelsOf(spec), label, secretIn(view))?.id === secretId);

/** The IDs of the secrets that a spec's labels name. */
export const siteSecretsOf = (spec: ServiceSpec | undefined, view: Reader): string[] =>
  secretLabels.flatMap((label) => labelledSecret(labelsOf(spec), label, secretIn(view))?.id ?? []);

/** Why the data must not become the new content of a secret that a site uses. */
export function siteSecretProblem(secret: Secret, data: Uint8Array, view: Reader): string | undefined {
  const uses = [
    [CERTIFICATE_LABEL, "certificate", certificateInSecret],
    [PASSWORD_LABEL, "password file", usersInSecret],
  ] as const;
  for (const [label, role, parse] of uses) {
    const [user] = usersByLabel(label, secret.id, view);
    const parsed = user && parse(data);
    if (user && typeof parsed === "string")
      return `secret ${nameOf(secret)} is the ${role} of service ${nameOf(user)}, and its new content is not usable: ${parsed}`;
  }
  return undefined;
}
