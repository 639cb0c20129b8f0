/** The problems of domains, certificates and proxies. Pure. */
import { shown } from "../../base/text.ts";
import type { DomainStatus, HttpsStatus } from "../../swarm/https/types.ts";
import { aboutService, finding, theSwarm } from "./findings.ts";
import type { Finding } from "./types.ts";

function domainFinding(status: DomainStatus): Finding | undefined {
  const { domain, state, reason, certificate, isOverdue, secret } = status;
  const subject = aboutService(status.serviceId, status.service);
  const observed = (what: string) => ({ what, why: reason, key: `https/${domain}`, domain });
  if (state === "duplicate") return finding("https-duplicate", subject, observed(`it gets no requests for ${domain}`));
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

export function httpsFindings({ domains, isProxyMissing, isProxyDown, outdatedProxies }: HttpsStatus): Finding[] {
  const unserved = shown([...new Set(domains.map(({ domain }) => domain))]);
  const missing = { what: `the HTTPS proxy has been removed, so nothing serves ${unserved}`, key: "https" };
  const down = { what: `no HTTPS proxy runs, so nothing serves ${unserved}`, key: "https" };
  return [
    ...(isProxyDown && domains.length > 0 ? [finding("https-proxy-down", theSwarm, down)] : []),
    ...(isProxyMissing && domains.length > 0 ? [finding("https-proxy-missing", theSwarm, missing)] : []),
    ...outdatedProxies.map(({ nodeId, node, reason }) =>
      finding(
        "https-proxy-outdated",
        { kind: "node", about: nodeId, name: node },
        { what: "its HTTPS proxy does not get the current domains and certificates", why: reason, key: "https" },
      ),
    ),
    ...domains.flatMap((domain) => domainFinding(domain) ?? []),
  ];
}
