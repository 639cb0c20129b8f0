/** A manager's own requests to the outside: the test of a domain, and the CA's terms of service. */
import { randomBytes } from "node:crypto";
import { get as httpGet, type IncomingMessage } from "node:http";
import * as z from "zod";
import { messageOf } from "../../base/errors.ts";
import { unknownAuthority } from "../../base/http/certificates.ts";
import { sendHttpRequest } from "../../base/http/request.ts";
import { shown } from "../../base/text.ts";
import { CHALLENGE_PATH } from "./haproxy.ts";
import type { HttpsOptions } from "./types.ts";
import { publishedAddresses } from "./zone-lookup.ts";

const TIMEOUT_MS = 5_000;
const MAX_ADDRESSES = 16;
const MAX_BODY = 65_536;

async function bodyOf(response: IncomingMessage): Promise<string> {
  let body = "";
  for await (const chunk of response.setEncoding("utf8")) {
    body += chunk;
    if (body.length > MAX_BODY) break;
  }
  return body;
}

export type ChallengeAnswer = "proxy" | "other" | "none";

async function fetchChallenge(address: string, domain: string, thumbprint: string): Promise<ChallengeAnswer> {
  const token = randomBytes(16).toString("base64url");
  const options = { host: address, path: CHALLENGE_PATH + token, headers: { host: domain }, agent: false };
  try {
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      httpGet({ ...options, signal: AbortSignal.timeout(TIMEOUT_MS) }, resolve).on("error", reject);
    });
    return (await bodyOf(response)) === `${token}.${thumbprint}` ? "proxy" : "other";
  } catch {
    return "none";
  }
}

/**
 * Judges the answers of a domain's addresses. The CA may choose any of them, so none may lead to another server. A
 * silent address is tolerated beside a working one: its node may be down, or this host may lack IPv6.
 */
export function dnsProblemOf(domain: string, answers: ReadonlyMap<string, ChallengeAnswer>): string | undefined {
  const having = (wanted: ChallengeAnswer) => [...answers.keys()].filter((address) => answers.get(address) === wanted);
  if (answers.size === 0) return `${domain} has no address in DNS`;
  if (having("other").length > 0) return `${domain} leads to ${shown(having("other"))}, where another server answers`;
  if (having("proxy").length > 0) return undefined;
  return `${domain} leads to ${shown(having("none"))}, where nothing answers on port 80`;
}

/** Fetches a test token through the domain, as the CA will. It asks DNS only, because the CA has no /etc/hosts of ours. */
export async function testDomain(domain: string, thumbprint: string): Promise<string | undefined> {
  const addresses = await publishedAddresses(domain);
  if (typeof addresses === "string") return `the lookup of ${domain} failed (${addresses})`;
  const answers = addresses
    .slice(0, MAX_ADDRESSES)
    .map(async (address) => [address, await fetchChallenge(address, domain, thumbprint)] as const);
  return dnsProblemOf(domain, new Map(await Promise.all(answers)));
}

const acmeDirectory = z.object({
  newOrder: z.string(),
  meta: z.object({ termsOfService: z.string().optional(), externalAccountRequired: z.boolean().optional() }).optional(),
});

/** Reads the CA's directory, or returns why it could not. */
export async function readDirectory({ directory, directoryCa }: Pick<HttpsOptions, "directory" | "directoryCa">) {
  try {
    const signal = AbortSignal.timeout(3 * TIMEOUT_MS);
    const response = await sendHttpRequest(new URL(directory), { ca: directoryCa, signal });
    const body = await bodyOf(response.body);
    const parsed = body.trimStart().startsWith("{") ? acmeDirectory.safeParse(JSON.parse(body)).data : undefined;
    return parsed ? (parsed.meta ?? {}) : `it is no ACME directory (status ${response.status})`;
  } catch (error) {
    const untrusted = unknownAuthority(error);
    return untrusted ? `${untrusted} (a private CA needs --acme-ca)` : messageOf(error);
  }
}
