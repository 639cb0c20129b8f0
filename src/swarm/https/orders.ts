/**
 * Decides when to turn to the CA for a domain. Let's Encrypt allows five failed validations an hour, and five
 * certificates for the same name a week. Pure.
 */
import type { DomainRecord } from "./records.ts";
import type { CertificateFacts } from "./types.ts";

const MINUTE_MS = 60_000;
const DAY_MS = 24 * 60 * MINUTE_MS;
const CHECK_MS = 6 * 60 * MINUTE_MS;
const FIRST_RETRY_MS = 15 * MINUTE_MS;
/** The period of Let's Encrypt's longest limit. */
const MAX_LIMIT_MS = 7 * DAY_MS;

type Attempts = NonNullable<DomainRecord["attempts"]>;

/** A change of the CA starts afresh. */
export const attemptsAt = ({ attempts }: DomainRecord, directory: string): Attempts =>
  attempts?.directory === directory ? attempts : { directory, failures: 0, nextAt: 0, nextBlindAt: 0, error: "" };

/** No delay exceeds a day, so a time much further ahead was written under a wrong clock. */
const hasCome = (at: number, now: number): boolean => at <= now || at > now + 2 * DAY_MS;

/** Whether the CA has asked for a delay that has not ended. */
export const isRateLimited = ({ limitedUntil = 0 }: Partial<Attempts> = {}, now: number): boolean =>
  now < limitedUntil && limitedUntil <= now + MAX_LIMIT_MS + DAY_MS;

/** Whether the domain is to be tested now. */
export function isDue(record: DomainRecord, directory: string, now: number): boolean {
  const attempts = attemptsAt(record, directory);
  return hasCome(attempts.nextAt, now) && !isRateLimited(attempts, now);
}

/** Whether to try although the test failed. Behind NAT, a node may not reach its own public address while the CA can. */
export const mayTryBlind = (record: DomainRecord, directory: string, now: number): boolean =>
  hasCome(attemptsAt(record, directory).nextBlindAt, now);

const lifetimeOf = ({ notBefore, notAfter }: CertificateFacts): number => notAfter - notBefore;

/** lego renews when a third of the lifetime is left, or half of a short one. */
export const isOverdue = (certificate: CertificateFacts, now: number): boolean =>
  certificate.notAfter - now < Math.min(lifetimeOf(certificate) / 4, 21 * DAY_MS);

/** The certificate for which lego decides whether to renew it. Without one, a new certificate is ordered. */
export const renewable = ({ certificate }: DomainRecord, directory: string, now: number) =>
  certificate?.directory === directory && !isOverdue(certificate, now) ? certificate : undefined;

const retryDelay = (failures: number): number => Math.min(FIRST_RETRY_MS * 2 ** (failures - 1), DAY_MS);

/**
 * The record to store before an attempt. It counts the attempt as failed, in case the leader is lost meanwhile. The
 * next leader repeats a first attempt after a minute.
 */
export function beforeAttempt(record: DomainRecord, directory: string, isBlind: boolean, now: number): DomainRecord {
  const before = attemptsAt(record, directory);
  // A blind attempt is expected to fail, and must not delay the order that follows a correction of DNS.
  if (isBlind) return { ...record, attempts: { ...before, nextBlindAt: now + DAY_MS } };
  const failures = before.failures + 1;
  const nextAt = now + (failures === 1 ? MINUTE_MS : retryDelay(failures));
  return { ...record, attempts: { ...before, failures, nextAt } };
}

/** `record` is the result of `beforeAttempt`. */
export function afterFailure(record: DomainRecord, directory: string, isBlind: boolean, error: string, now: number) {
  const before = attemptsAt(record, directory);
  const nextAt = isBlind ? before.nextAt : now + retryDelay(before.failures);
  return { ...record, attempts: { ...before, nextAt, error } };
}

/**
 * The CA has validated nothing, so its time replaces both delays. One below a minute is lego's own backoff, after a
 * response without a number of seconds.
 */
export function afterRateLimit(record: DomainRecord, directory: string, error: string, retryInMs: number, now: number) {
  const before = attemptsAt(record, directory);
  const limitedUntil = now + Math.min(retryInMs, MAX_LIMIT_MS);
  const at = retryInMs < MINUTE_MS ? now + retryDelay(Math.max(before.failures, 1)) : limitedUntil;
  return { ...record, attempts: { ...before, nextAt: at, nextBlindAt: at, limitedUntil, error } };
}

/** `certificate` is the new certificate, or the stored one if its renewal was not due. */
export function afterSuccess(record: DomainRecord, certificate: NonNullable<DomainRecord["certificate"]>, now: number) {
  const before = attemptsAt(record, certificate.directory);
  // A private CA may issue certificates for hours. One that seems overdue at once has met a wrong clock.
  const delayMs = isOverdue(certificate, now) ? DAY_MS : Math.min(CHECK_MS, lifetimeOf(certificate) / 8);
  const nextAt = now + delayMs;
  return { ...record, certificate, attempts: { ...before, failures: 0, nextAt, nextBlindAt: nextAt, error: "" } };
}

/** Whether the record of a domain that no service has any more can go. A domain that returns keeps its limits. */
export const isObsolete = ({ certificate, attempts }: DomainRecord, now: number): boolean =>
  (certificate?.notAfter ?? 0) < now &&
  !isRateLimited(attempts, now) &&
  hasCome(attempts?.nextAt ?? 0, now) &&
  hasCome(attempts?.nextBlindAt ?? 0, now);
