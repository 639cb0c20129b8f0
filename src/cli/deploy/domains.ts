/**
 * Prints the URLs of a deployed project. Neither DNS nor the CA can fail a deploy. A domain that another service keeps
 * does, and so does a new password that a proxy lacks.
 */
import type { EngineAddress } from "../../base/engine-client.ts";
import { messageOf } from "../../base/errors.ts";
import { domainsOf, PASSWORD_LABEL } from "../../base/net/https-labels.ts";
import { printableLine } from "../../base/quoting.ts";
import { systemClock } from "../../base/time/clock.ts";
import { pollUntil } from "../../base/time/repeat.ts";
import type { DomainStatus, HttpsStatus } from "../../swarm/https/types.ts";
import { domainDetails, readHttpsStatus } from "../https.ts";
import { writeStderr, writeStdout } from "../output.ts";
import type { ServiceDraft, StackDraft } from "./translate/draft.ts";
import { swarmServiceName } from "./translate/inputs.ts";

/** An order takes a few seconds. */
const WAIT_MS = 30_000;

export function domainLine(status: DomainStatus): string {
  const until = new Date(status.certificate?.notAfter ?? 0).toISOString().slice(0, 10);
  const states: Record<DomainStatus["state"], string> = {
    valid: `certificate valid until ${until}`,
    pending: "its certificate is not issued yet; see skein https ls",
    "waiting-for-dns": "its certificate is ordered as soon as DNS leads to this swarm",
    failed: "no certificate",
    expired: `certificate expired on ${until}`,
    duplicate: "not served",
    disabled: "not served, because HTTPS is disabled",
  };
  return `${status.service}: https://${status.domain}${status.path ?? ""} (${[states[status.state], ...domainDetails(status)].join("; ")})`;
}

/** Names the proxies that are not known to serve the current configuration. */
export function proxyProblems({ proxies, outdatedProxies }: HttpsStatus): string[] {
  const named = outdatedProxies.map(({ node, reason }) => `the proxy on ${node} is outdated: ${reason}`);
  if (named.length > 0 || !proxies || proxies.current >= proxies.running) return named;
  return [`only ${proxies.current} of ${proxies.running} proxies have the current configuration`];
}

const setsPassword = ({ source, existing }: ServiceDraft): boolean =>
  ![undefined, existing?.Labels[PASSWORD_LABEL]].includes(source.deploy.labels[PASSWORD_LABEL]) &&
  existing !== undefined;

export function printProjectDomains(target: EngineAddress, stack: StackDraft): Promise<void> {
  const sites = stack.services.filter(({ source }) => domainsOf(source.deploy.labels).length > 0);
  const names = sites.map(({ name }) => swarmServiceName(stack.project, name));
  return printDomains(target, names, stack.services.some(setsPassword));
}

export async function printDomains(
  target: EngineAddress,
  services: readonly string[],
  hasNewPassword: boolean,
): Promise<void> {
  if (services.length === 0) return;
  let domains: DomainStatus[] = [];
  let problems = ["the state of the proxies is unknown"];
  const isSettled = ({ proxies, outdatedProxies }: HttpsStatus) =>
    domains.every(({ state }) => state !== "pending") &&
    (!proxies || proxies.current + outdatedProxies.length >= proxies.running);
  try {
    const read = async () => {
      const status = await readHttpsStatus(target);
      domains = status.domains.filter(({ service }) => services.includes(service));
      problems = proxyProblems(status);
      return isSettled(status);
    };
    await pollUntil(read, { clock: systemClock, delayMs: 1_000, timeoutMs: WAIT_MS });
  } catch (error) {
    writeStderr(`warning: failed to read the state of the certificates: ${printableLine(messageOf(error))}\n`);
  }
  writeStdout(domains.map((domain) => `${printableLine(domainLine(domain))}\n`).join(""));
  writeStderr(problems.map((problem) => `warning: ${printableLine(problem)}\n`).join(""));
  if (problems.length > 0 && hasNewPassword) {
    writeStderr("skein: the new password is not in force on every node; see skein doctor\n");
    process.exitCode = 1;
  }
  if (domains.every(({ state }) => state !== "duplicate")) return;
  writeStderr(
    "skein: another service keeps a domain; remove its label, or deploy with --prune if it is no longer in the file\n",
  );
  process.exitCode = 1;
}
