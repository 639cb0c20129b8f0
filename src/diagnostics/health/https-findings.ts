/** The problems of domains, certificates and proxies. Pure. */
import { shown } from "../../base/text.ts";
import type { DomainStatus, HttpsStatus } from "../../swarm/https/types.ts";
import { aboutService, finding, theSwarm } from "./findings.ts";
import type { Finding } from "./types.ts";

function domainFinding(status: DomainStatus): Finding | undefined {
  const { domain, state, reason, certificate, isOverdue, secret } = status;
  const subject = aboutService(status.serviceId, status.service);
  const observed = (what: string) => ({ what, why: reason, key: `https/${domain}`, domain });
  if (state === "duplicate") {
    const claim = domain + (status.path ?? "");
    return finding("https-duplicate", subject, {
      ...observed(`it gets no requests for ${claim}`),
      key: `https/${claim}`,
    });
  }
  if (state === "waiting-for-dns") return finding("https-dns", subject, observed(`${domain} has no certificate yet`));
  const code = secret === undefined ? "https-order" : "https-own-certificate";
  if (state === "failed") return finding(code, subject, observed(`${domain} has no certificate`));
  if (!certificate || state === "disabled") return undefined;
  const end = `${new Date(certificate.notAfter).toISOString().slice(0, 16).replace("T", " ")} UTC`;
  if (state === "expired") return finding(code, subject, observed(`the certificate of ${domain} expired on ${end}`));
  if (isOverdue) {
    const overdue = observed(`the certificate of ${domain} has not been renewed, and expires on ${end}`);
    return finding(secret === undefined ? "https-overdue" : code, subject, {
      ...overdue,
      isMild: secret !== undefined,
    });
  }
  const failing = observed(
    secret === undefined
      ? `the CA fails to check or renew the certificate of ${domain}, which is valid until ${end}`
      : `${domain} is not served with secret ${secret}, but with a certificate that is valid until ${end}`,
  );
  return reason === "" ? undefined : finding(code, subject, { ...failing, isMild: true });
}

function labelFinding({ domain, labelProblem, service, serviceId }: DomainStatus): Finding | undefined {
  if (labelProblem === undefined) return undefined;
  const observed = {
    what: `${domain} is not served as its labels ask`,
    why: labelProblem,
    key: `https/${domain}`,
    domain,
  };
  return finding("https-labels", aboutService(serviceId, service), observed);
}

export function httpsFindings({ domains, isProxyMissing, isProxyDown, outdatedProxies }: HttpsStatus): Finding[] {
  const unserved = shown([...new Set(domains.map(({ domain }) => domain))]);
  const missing = { what: `the HTTPS proxy has been removed, so nothing serves ${unserved}`, key: "https" };
  const down = { what: `no HTTPS proxy runs, so nothing serves ${unserved}`, key: "https" };
  // The paths of a domain share its certificate and password.
  const distinct = domains.filter(
    ({ domain, state }, index) => state === "duplicate" || domains[index - 1]?.domain !== domain,
  );
  return [
    ...(isProxyDown && domains.length > 0 ? [finding("https-proxy-down", theSwarm, down)] : []),
    ...(isProxyMissing && domains.length > 0 ? [finding("https-proxy-missing", theSwarm, missing)] : []),
    ...outdatedProxies.map(({ nodeId, node, reason }) =>
      finding(
        "https-proxy-outdated",
        { kind: "node", about: nodeId, name: node },
        {
          what: "its HTTPS proxy does not get the current domains, certificates and passwords",
          why: reason,
          key: "https",
        },
      ),
    ),
    ...distinct.flatMap((domain) => [domainFinding(domain) ?? [], labelFinding(domain) ?? []].flat()),
  ];
}
