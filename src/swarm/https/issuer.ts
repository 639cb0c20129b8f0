/** The leader's loops that write the domains' records, and order certificates one at a time. `orders.ts` has its rules. */
import { isDeepStrictEqual } from "node:util";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { inParallel, Mutex } from "../../base/async.ts";
import { messageOf } from "../../base/errors.ts";
import { isWildcardDomain } from "../../base/net/https-labels.ts";
import { ReconcileLoop } from "../manager/common/loop.ts";
import { stateOf } from "../manager/common/tasks.ts";
import { accountThumbprint, parseCertificate } from "./certificate.ts";
import type { HttpsLeader } from "./context.ts";
import { CaRateLimit } from "./lego.ts";
import {
  afterFailure,
  afterRateLimit,
  afterSuccess,
  attemptsAt,
  beforeAttempt,
  isDue,
  isObsolete,
  mayTryBlind,
  renewable,
} from "./orders.ts";
import {
  type DomainRecord,
  domainRecordName,
  domainRecords,
  encodeRecord,
  type HttpsSettings,
  storedDomain,
} from "./records.ts";
import { enabledSettings, sitesOf } from "./sites.ts";

const TEST_INTERVAL_MS = 60_000;
/** A new proxy takes a moment to be reachable, so the first failed test is repeated soon, and leads to no order. */
const SECOND_TEST_MS = 10_000;
const PARALLEL_TESTS = 16;
const MAX_ERROR_LENGTH = 600;

interface DomainTest {
  /** On the steady clock. */
  readonly repeatAt: number;
  /** Failed tests in a row. */
  readonly failures: number;
}

export class CertificateIssuer {
  readonly loop: ReconcileLoop;
  /** A loop of its own, because an order can take minutes, and a secret may be replaced or removed meanwhile. */
  readonly recordLoop: ReconcileLoop;
  readonly #writes = new Mutex();
  readonly #leader: HttpsLeader;
  /** The last test of each domain that is due. */
  readonly #tests = new Map<string, DomainTest>();

  constructor(leader: HttpsLeader) {
    const { clock, log } = leader;
    this.#leader = leader;
    const options = { clock, log, debounceMs: 200 };
    this.loop = new ReconcileLoop({ ...options, name: "certificate orders", work: () => this.#tick() });
    this.recordLoop = new ReconcileLoop({ ...options, name: "domain records", work: () => this.#record() });
  }

  /** Each tick makes at most one attempt, so that it decides on the current settings and labels. */
  async #tick(): Promise<void> {
    const { control, clock, store } = this.#leader;
    const settings = enabledSettings(control);
    if (!settings) return this.#tests.clear();
    // Stored times are of the wall clock, which timers do not follow.
    this.loop.markIn(TEST_INTERVAL_MS);
    const { directory } = settings;
    const sites = sitesOf(control, clock.now());
    const automatic = sites.filter(({ secret, domain }) => secret === undefined && !isWildcardDomain(domain));
    const due = new Set(
      automatic.filter(({ record }) => isDue(record, directory, clock.now())).map(({ domain }) => domain),
    );
    for (const domain of this.#tests.keys()) if (!due.has(domain)) this.#tests.delete(domain);
    for (const { domain, record } of automatic)
      if (!due.has(domain)) this.loop.markIn(attemptsAt(record, directory).nextAt - clock.now());
    if (!store.view.tasksOfService(settings.serviceId).some((task) => stateOf(task) === TaskState.RUNNING)) return;

    const untested = [...due].filter((domain) => (this.#tests.get(domain)?.repeatAt ?? 0) <= clock.steady());
    await inParallel(untested, PARALLEL_TESTS, (domain) => this.#test(domain, settings));
    const records = domainRecords(control);
    const tests = [...this.#tests];
    for (const [, { repeatAt }] of tests) this.loop.markIn(repeatAt - clock.steady());
    const next =
      tests.find(([, { failures }]) => failures === 0) ??
      tests.find(
        ([domain, { failures }]) => failures > 1 && mayTryBlind(records.get(domain) ?? {}, directory, clock.now()),
      );
    if (!next) return;
    await this.#attempt(next[0], settings, next[1].failures > 0);
    this.loop.mark();
  }

  /** Stores each domain's owners and a copy of its own certificate, and removes what no domain needs any more. */
  async #record(): Promise<void> {
    const { control, clock } = this.#leader;
    if (!enabledSettings(control)) return;
    this.recordLoop.markIn(TEST_INTERVAL_MS);
    const sites = sitesOf(control, clock.now());
    const claimed = new Set(sites.map(({ domain }) => domain));
    for (const domain of domainRecords(control).keys()) {
      if (claimed.has(domain)) continue;
      await this.#change(domain, ({ ownCertificate: _, ...stored }) =>
        isObsolete(stored, clock.now()) ? undefined : stored,
      );
    }
    for (const { domain, routes, certificate, record } of sites) {
      const own = certificate?.pem === record.certificate?.pem ? undefined : certificate;
      const owner = routes[0]?.service.id;
      const paths = routes.filter(({ path }) => path !== "").map(({ path, service }) => [path, service.id] as const);
      const pathOwners = Object.fromEntries(paths);
      const hasOwners = record.owner === owner && isDeepStrictEqual(record.pathOwners ?? {}, pathOwners);
      if (hasOwners && record.ownCertificate?.pem === own?.pem) continue;
      await this.#change(domain, ({ ownCertificate: _, pathOwners: __, ...stored }) => ({
        ...stored,
        owner,
        ...(paths.length > 0 && { pathOwners }),
        ...(own && { ownCertificate: { ...own.facts, pem: own.pem } }),
      }));
    }
  }

  async #test(domain: string, { accountKey }: HttpsSettings): Promise<void> {
    const { clock, authority } = this.#leader;
    const startedAt = clock.steady();
    const dnsProblem = await authority.testDomain(domain, accountThumbprint(accountKey));
    const failures = dnsProblem ? (this.#tests.get(domain)?.failures ?? 0) + 1 : 0;
    this.#tests.set(domain, { failures, repeatAt: startedAt + (failures === 1 ? SECOND_TEST_MS : TEST_INTERVAL_MS) });
    await this.#change(domain, ({ dnsProblem: _, ...stored }) => ({ ...stored, ...(dnsProblem && { dnsProblem }) }));
  }

  async #attempt(domain: string, settings: HttpsSettings, isBlind: boolean): Promise<void> {
    const { clock, control, log } = this.#leader;
    const { directory } = settings;
    const before = await this.#change(domain, (stored) => beforeAttempt(stored, directory, isBlind, clock.now()));
    const outcome = await this.#obtain(domain, settings, before, isBlind).catch((cause: unknown) => ({ cause }));
    if ("cause" in outcome) {
      const { cause } = outcome;
      const error = messageOf(cause).slice(0, MAX_ERROR_LENGTH);
      // A failure says nothing about settings that `enable` has stored meanwhile.
      const isCurrent = isDeepStrictEqual(settings, enabledSettings(control));
      await this.#change(domain, (stored) => {
        if (cause instanceof CaRateLimit) return afterRateLimit(stored, directory, error, cause.retryInMs, clock.now());
        return isCurrent ? afterFailure(stored, directory, isBlind, error, clock.now()) : before;
      });
      log.warn("failed to get a certificate; will retry", { domain, error });
      return;
    }
    // The proxies get the certificate from the store, so none serves one that the next leader would not have.
    await this.#change(domain, (stored) => afterSuccess(stored, outcome, clock.now()));
    if (outcome.serial !== before.certificate?.serial)
      log.info("got a certificate", { domain, serial: outcome.serial });
  }

  async #obtain(domain: string, settings: HttpsSettings, record: DomainRecord, isBlind: boolean) {
    const { authority, clock, signal } = this.#leader;
    const { directory } = settings;
    const current = renewable(record, directory, clock.now())?.pem;
    const ask = (usesAri: boolean) => authority.obtain({ settings, domain, current, usesAri, signal });
    // A CA may refuse an order that names the certificate which it replaces, and accept a plain one.
    const usesAri = attemptsAt(record, directory).error === "";
    const text = await ask(usesAri).catch((error) => {
      if (!current || !usesAri || isBlind || signal.aborted || error instanceof CaRateLimit) throw error;
      return ask(false);
    });
    const parsed = parseCertificate(text);
    if (typeof parsed === "string") throw new Error(`the CA's certificate is not usable: ${parsed}`);
    if (!parsed.covers(domain)) throw new Error("the CA's certificate is for another domain");
    return { ...parsed.facts, pem: parsed.pem, directory };
  }

  /** Rewrites or removes a domain's record, and returns the previous one. Besides these loops, only `enable` writes one, to end a delay. */
  #change(domain: string, change: (stored: DomainRecord) => DomainRecord | undefined): Promise<DomainRecord> {
    const { control, signal, store } = this.#leader;
    return this.#writes.run(async () => {
      signal.throwIfAborted();
      const stored = storedDomain(store.view, domain);
      const next = change(stored);
      if (!isDeepStrictEqual(stored, next))
        await control.putInternalSecret(domainRecordName(domain), next && encodeRecord(next));
      return stored;
    });
  }
}
