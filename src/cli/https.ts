/** `skein https`: enables and disables the proxy, and lists the domains. */
import { readFileSync } from "node:fs";
import { Command } from "commander";
import { call, type EngineAddress, engineRequest } from "../base/engine-client.ts";
import { invalid, messageOf } from "../base/errors.ts";
import { str, struct } from "../base/go-json.ts";
import { HTTPS_PROXY } from "../base/net/https-labels.ts";
import { printableLine } from "../base/quoting.ts";
import { count, shown } from "../base/text.ts";
import type { DomainStatus, HttpsEnabled, HttpsPlan, HttpsStatus } from "../swarm/https/types.ts";
import { confirmChange } from "./confirm.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "./engine-selection.ts";
import { printJson } from "./follow.ts";
import { writeStderr, writeStdout } from "./output.ts";
import { fields, table } from "./show/table.ts";
import { waitForRelease } from "./wait.ts";

const PATH = "/skein/v1/https";
/** A proxy that cannot be configured stays in its start period, so the wait needs a limit. It allows for a slow pull. */
const START_TIMEOUT_MS = 180_000;

interface EnableFlags extends EngineFlags {
  readonly email?: string;
  readonly acmeDirectory?: string;
  readonly acmeCa?: string;
  readonly image?: string;
  readonly constraint?: string[];
  readonly trustedProxies?: string;
  readonly yes?: boolean;
}

export const readHttpsStatus = async (target: EngineAddress) =>
  (await engineRequest(target, `${PATH}?probe=1`)) as HttpsStatus;

const timeText = (at: number): string => `${new Date(at).toISOString().slice(0, 16)}Z`;

/** What else the user must know about a domain. */
export const domainDetails = ({
  redirect,
  password,
  labelProblem,
  reason,
  retryAt,
  unreachable,
  isOverdue,
  service,
}: DomainStatus): string[] =>
  [
    redirect ? `redirects to ${redirect}` : "",
    password ? `needs a password from secret ${password}` : "",
    labelProblem ?? "",
    isOverdue ? "its renewal is overdue" : "",
    reason,
    retryAt ? `next order at ${timeText(retryAt)}` : "",
    unreachable ? `the proxy cannot reach ${service}: ${unreachable}` : "",
  ].filter(Boolean);

export function httpsText({ enabled, domains, proxies, outdatedProxies }: HttpsStatus): string {
  const rows = domains.map((status) => [
    status.domain + (status.path ?? ""),
    `${status.service}:${status.port}`,
    status.state,
    status.secret === undefined ? (status.certificate?.issuer ?? "") : `secret ${status.secret}`,
    status.certificate ? timeText(status.certificate.notAfter) : "",
    domainDetails(status).join("; "),
  ]);
  const notes = [
    enabled
      ? `${proxies?.current} of ${count(proxies?.running ?? 0, "running proxy", "running proxies")} reported the current configuration.`
      : "HTTPS is not enabled; see skein https enable --help.",
    ...outdatedProxies.map(({ node, reason }) => `The proxy on ${node} is outdated: ${reason}`),
  ];
  const list = table(["DOMAIN", "SERVICE", "CERTIFICATE", "FROM", "EXPIRES", "DETAILS"], rows) || "no domains\n";
  return `${list}\n${notes.map((note) => `${printableLine(note)}\n`).join("")}`;
}

function readCa(path: string): string {
  try {
    return path === "" ? "" : readFileSync(path, "utf8");
  } catch (error) {
    throw invalid(`failed to read --acme-ca: ${messageOf(error)}`);
  }
}

/** Returns "" if no registry has the image, which may then be one that was loaded on a manager. */
const currentDigest = (target: EngineAddress, image: string): Promise<string> =>
  call(target, { path: `/distribution/${image}/json` }).then(
    (found) => struct({ Descriptor: struct({ digest: str }) })(found, "").Descriptor.digest,
    () => "",
  );

function warn(warnings: readonly string[]): void {
  for (const warning of warnings) writeStderr(`warning: ${printableLine(warning)}\n`);
}

async function enable(flags: EnableFlags): Promise<void> {
  const target = engineOf(flags);
  const body = {
    email: flags.email,
    directory: flags.acmeDirectory,
    directoryCa: flags.acmeCa === undefined ? undefined : readCa(flags.acmeCa),
    image: flags.image,
    constraints: flags.constraint?.filter(Boolean),
    trustedProxies: flags.trustedProxies?.split(/[\s,]+/).filter(Boolean),
  };
  // This request only serves to give a clear error if the engine is Docker or an older Skein.
  await engineRequest(target, PATH);
  const plan = (await call(target, { method: "POST", path: `${PATH}/plan`, body, timeoutMs: 0 })) as HttpsPlan;
  const { options, image, terms, isUpdate } = plan;
  writeStdout(
    fields([
      [
        "Proxy",
        `${image}, on ${options.constraints.length > 0 ? `nodes with ${options.constraints.join(", ")}` : "every node"}`,
      ],
      ["Ports", "80 and 443 of every node"],
      ["Trusted proxies", options.trustedProxies.join(", ")],
      ["CA", options.directory],
      ["Account", options.email],
      ["Terms of service", terms],
    ]),
  );
  warn(plan.warnings);
  if (!flags.yes)
    await confirmChange(`Accept the CA's terms of service, and ${isUpdate ? "update the proxy" : "enable HTTPS"}?`);
  const path = `${PATH}/enable?digest=${encodeURIComponent(await currentDigest(target, image))}`;
  const { encryption, reason, warnings } = (await call(target, {
    method: "POST",
    path,
    body,
    timeoutMs: 0,
  })) as HttpsEnabled;
  warn(warnings);
  const how = { none: `not encrypted (${reason})`, esp: "encrypted with IPsec", wireguard: "encrypted with WireGuard" };
  writeStdout(`${printableLine(`Traffic from the proxies to services on other nodes is ${how[encryption]}.`)}\n`);
  if ((await waitForRelease(target, HTTPS_PROXY, { timeout: START_TIMEOUT_MS })).result !== "ready") {
    warn((await readHttpsStatus(target)).outdatedProxies.map(({ node, reason }) => `the proxy on ${node}: ${reason}`));
    writeStderr("skein: the proxy is not running on all of its nodes\n");
    process.exitCode = 1;
    return;
  }
  writeStdout("HTTPS is enabled. Give a service a label such as skein.https.3000.domains=shop.example.com.\n");
}

async function disable(flags: EngineFlags & { yes?: boolean }): Promise<void> {
  const target = engineOf(flags);
  const { enabled, domains } = (await engineRequest(target, PATH)) as HttpsStatus;
  const names = shown([...new Set(domains.map(({ domain }) => domain))]);
  if (enabled && !flags.yes)
    await confirmChange(names ? `Remove the proxy, and stop serving ${names}?` : "Remove the proxy?");
  await call(target, { method: "POST", path: `${PATH}/disable` });
  writeStdout(enabled ? "HTTPS is disabled. The certificates are kept.\n" : "HTTPS is not enabled.\n");
}

export function httpsCommand(): Command {
  const command = new Command("https").description(
    "serve the services' domains on every node, with automatic certificates",
  );
  command
    .command("enable")
    .description("deploy or update the proxy; an omitted option keeps its value, and an empty one is reset")
    .option("--email <address>", "contact of the account at the CA; required the first time")
    .option("--acme-directory <url>", "ACME directory of the CA (default: Let's Encrypt)")
    .option("--acme-ca <file>", "root certificates with which to verify a private CA's directory")
    .option("--image <image>", "HAProxy 3.2 image (default: the official one)")
    .option(
      "--constraint <constraint>",
      "run the proxy, which holds all keys, only on such nodes; repeatable",
      (value: string, earlier: string[] = []) => [...earlier, value],
    )
    .option(
      "--trusted-proxies <list>",
      "addresses and subnets whose X-Forwarded-For and -Proto are believed, separated by commas",
    )
    .option("-y, --yes", "accept the CA's terms of service without asking")
    .option(...hostOption)
    .option(...contextOption)
    .action(enable);
  command
    .command("disable")
    .description("remove the proxy, and keep the certificates")
    .option("-y, --yes", "do not ask")
    .option(...hostOption)
    .option(...contextOption)
    .action(disable);
  command
    .command("ls")
    .description("list the domains with the state of their certificates")
    .option("--json", "print JSON")
    .option(...hostOption)
    .option(...contextOption)
    .action(async (flags: EngineFlags & { json?: boolean }) => {
      const status = await readHttpsStatus(engineOf(flags, "read"));
      if (flags.json) printJson(status);
      else writeStdout(httpsText(status));
    });
  return command;
}
