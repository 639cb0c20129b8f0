/** Finds `skein.https.*` labels that contradict each other, for the managers and for `skein deploy`. Pure. */
import { STACK_LABEL } from "../policy/identity.ts";
import {
  CERTIFICATE_LABEL,
  claimsOf,
  type DomainClaim,
  isWildcardDomain,
  PASSWORD_LABEL,
  REDIRECTS_LABEL,
  type SecretLabel,
  secretOfClaim,
} from "./https-labels.ts";

type Labels = Readonly<Record<string, string>>;

/** The pairs of two services' claims that have the same domain. */
export function sharedClaims(own: Labels, other: Labels): [DomainClaim, DomainClaim][] {
  const theirs = Map.groupBy(claimsOf(other), ({ domain }) => domain);
  return claimsOf(own).flatMap((claim) =>
    (theirs.get(claim.domain) ?? []).map((rival): [DomainClaim, DomainClaim] => [claim, rival]),
  );
}

/** A label may name a stack's secret with or without the stack's prefix. */
export function namesSameSecret(labels: Labels, a: string, b: string): boolean {
  const prefix = `${labels[STACK_LABEL]}_`;
  return a === b || a === prefix + b || b === prefix + a;
}

/** The domains on which two services have different paths, but name different secrets in the label. */
export function* secretConflicts(label: SecretLabel, own: Labels, other: Labels, otherName: string) {
  for (const [claim, rival] of sharedClaims(own, other)) {
    const ours = secretOfClaim(own, label, claim);
    const theirs = secretOfClaim(other, label, rival);
    if (claim.path === rival.path || !ours || !theirs || namesSameSecret(own, ours, theirs)) continue;
    const { domain } = claim;
    yield {
      domain,
      problem: `${label} applies to all paths of ${domain}, for which service ${otherName} names the secret ${theirs}`,
    };
  }
}

/**
 * An empty password label means none, but it may also come from a variable that was forgotten. So it opens no site.
 * `running` has the labels of the swarm's services, `stored` this one's, and `siblings` those that are written with it.
 */
export function emptyPasswordProblem(
  labels: Labels,
  stored: Labels | undefined,
  running: readonly Labels[],
  siblings: readonly Labels[],
): string | undefined {
  if (labels[PASSWORD_LABEL] !== "") return undefined;
  const protects = (other: Labels, domain: string) =>
    claimsOf(other).some((claim) => claim.domain === domain && secretOfClaim(other, PASSWORD_LABEL, claim));
  const opened = claimsOf(labels).find(
    ({ domain, redirect }) =>
      !redirect &&
      (stored?.[PASSWORD_LABEL] || running.some((other) => protects(other, domain))) &&
      !siblings.some((other) => protects(other, domain)),
  );
  return (
    opened &&
    `label ${PASSWORD_LABEL} is empty, which would open ${opened.domain} to everyone. ` +
      "Name the secret again, or delete the label to open the site"
  );
}

/** The problems of one service's labels. `siblings` are the labels of the other services in its stack. */
export function* claimProblems(labels: Labels, siblings: readonly Labels[]): Generator<string> {
  const claims = claimsOf(labels);
  if (PASSWORD_LABEL in labels && claims.length === 0)
    yield `label ${PASSWORD_LABEL} protects only the service's domains, and it has none`;
  if (REDIRECTS_LABEL in labels && claims.every(({ domain }) => isWildcardDomain(domain)))
    yield `label ${REDIRECTS_LABEL} needs a domain without a wildcard to lead to, in a label such as skein.https.3000.domains`;
  for (const [domain, ofDomain] of Map.groupBy(claims, (claim) => claim.domain)) {
    const paths = ofDomain.map(({ path }) => path);
    const twice = paths.find((path, index) => paths.indexOf(path) !== index);
    if (ofDomain.length > 1 && ofDomain.some(({ redirect }) => redirect))
      yield `domain ${domain} is both served and redirected`;
    else if (twice !== undefined) yield `domain ${domain}${twice} is given to two ports`;
    const certifies = (other: Labels) =>
      CERTIFICATE_LABEL in other && claimsOf(other).some((claim) => claim.domain === domain);
    if (isWildcardDomain(domain) && ![labels, ...siblings].some(certifies))
      yield `the wildcard ${domain} needs your own certificate, in the label ${CERTIFICATE_LABEL}`;
  }
}
