/** What HTTPS stores: JSON in internal secrets. Fields of later versions are kept when a record is rewritten. */
import * as z from "zod";
import { memoize } from "../../base/collections/memo.ts";
import { type InternalSecret, internalSecret } from "../store/internal-secrets.ts";
import type { Reader } from "../store/memory.ts";
import type { ControlApi } from "../types.ts";

export const SETTINGS_RECORD = "https/settings";
export const PROXIES_RECORD = "https/proxies";
const DOMAIN_PREFIX = "https/domains/";

const settingsRecord = z.looseObject({
  email: z.string(),
  directory: z.string(),
  directoryCa: z.string(),
  image: z.string(),
  constraints: z.array(z.string()),
  trustedProxies: z.array(z.string()),
  /** The ACME account's private key, in PEM. The CA finds the account by it. */
  accountKey: z.string(),
  /** The only service whose tasks get keys; "" after `disable`. */
  serviceId: z.string(),
});
export type HttpsSettings = z.infer<typeof settingsRecord>;

const storedCertificate = z.looseObject({
  /** The chain and the key. */
  pem: z.string(),
  serial: z.string(),
  issuer: z.string(),
  notBefore: z.number(),
  notAfter: z.number(),
});

const domainRecord = z.looseObject({
  /** The ID of the service that keeps the domain while another one claims it too. */
  owner: z.string().optional(),
  /** The same for each path of the domain, such as `/api`. The stack of `owner` has all of them. */
  pathOwners: z.record(z.string(), z.string()).optional(),
  certificate: storedCertificate.extend({ directory: z.string() }).optional(),
  /** A copy of the user's certificate that is being served. It stays in service until a valid one replaces it. */
  ownCertificate: storedCertificate.optional(),
  /** The dealings with one CA. They are written before each order, so that the next leader keeps to the limits. */
  attempts: z
    .looseObject({
      directory: z.string(),
      /** Orders in a row that failed or were interrupted although the domain led to the proxies. */
      failures: z.number(),
      /** No order or renewal check starts before this time. */
      nextAt: z.number(),
      /** Nor before this one, unless the domain is seen to lead to the proxies. */
      nextBlindAt: z.number(),
      /** The CA has asked for no request before this time. Unlike the others, `enable` does not end this delay. */
      limitedUntil: z.number().optional(),
      error: z.string(),
    })
    .optional(),
  /** Why the last test did not reach the proxies through the domain. */
  dnsProblem: z.string().optional(),
});
export type DomainRecord = z.infer<typeof domainRecord>;

const proxiesRecord = z.looseObject({ outdated: z.array(z.object({ nodeId: z.string(), reason: z.string() })) });
export type ProxiesRecord = z.infer<typeof proxiesRecord>;

type Secrets = Pick<ControlApi, "internalSecrets">;

/** Parses each stored value once. The parser's error is dropped, because it could quote a key. */
function reader<T>(schema: z.ZodType<T>): (secret: InternalSecret | undefined) => T | undefined {
  const parse = memoize((data: Uint8Array) => {
    try {
      return { value: schema.parse(JSON.parse(Buffer.from(data).toString("utf8"))) };
    } catch {
      return { value: undefined };
    }
  });
  return (secret) => secret && parse(secret.data).value;
}

const readSettings = reader(settingsRecord);
const readDomain = reader(domainRecord);
const readProxies = reader(proxiesRecord);

export const httpsSettings = (swarm: Secrets) => readSettings(swarm.internalSecrets(SETTINGS_RECORD)[0]);

export const outdatedProxies = (swarm: Secrets) =>
  readProxies(swarm.internalSecrets(PROXIES_RECORD)[0])?.outdated ?? [];

export const domainRecords = (swarm: Secrets): Map<string, DomainRecord> =>
  new Map(
    swarm
      .internalSecrets(DOMAIN_PREFIX)
      .map((secret) => [secret.name.slice(DOMAIN_PREFIX.length), readDomain(secret) ?? {}]),
  );

export const domainRecordName = (domain: string): string => DOMAIN_PREFIX + domain;

export const storedDomain = (view: Reader, domain: string): DomainRecord =>
  readDomain(internalSecret(view, domainRecordName(domain))) ?? {};

export const encodeRecord = (record: HttpsSettings | DomainRecord | ProxiesRecord): Uint8Array =>
  Buffer.from(JSON.stringify(record));
