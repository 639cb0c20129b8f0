/** Requests the first page of each domain before and after a release, and fails a release that has broken one. */
import { call, type EngineAddress, EngineRefusal } from "../../base/engine-client.ts";
import { messageOf } from "../../base/errors.ts";
import { printableLine, shellWord } from "../../base/quoting.ts";
import type { DeployLock } from "../../base/stacks/deploy-lock.ts";
import { listReleases } from "../../base/stacks/running.ts";
import type { ComparedService } from "../../base/stacks/types.ts";
import { type Clock, sleep, systemClock } from "../../base/time/clock.ts";
import { ago } from "../../base/time/duration.ts";
import type { FirstPage } from "../../swarm/https/types.ts";
import { writeStdout } from "../output.ts";
import { DEFAULT_WAIT_MS } from "../release-watch.ts";
import { deployedSpec } from "./translate/inputs.ts";

const POLL_MS = 2_000;
/** How long a page may give 500, or be impossible to request. */
const FAILING_MS = 30_000;
const REQUEST_TIMEOUT_MS = 120_000;

const works = ({ status = 0 }: FirstPage): boolean => status > 0 && status < 500;
const isStarting = ({ status }: FirstPage): boolean => [0, 502, 503, 504].includes(status ?? -1);
const fails = (page: FirstPage): boolean => page.status !== undefined && !works(page) && !isStarting(page);
const responseText = ({ url, status }: FirstPage): string =>
  `${url} ${status ? `gives ${status}` : "does not respond"}`;

export interface PageWatch {
  /** The pages before the release. */
  readonly before: readonly FirstPage[];
  /** The last release has failed, so a page that fails already is no reason to accept this one. */
  readonly followsFailure?: boolean;
  readonly read: () => Promise<readonly FirstPage[]>;
  readonly print: (line: string) => void;
  /** Called once, as soon as an awaited page is seen not to work. */
  readonly onBroken: () => Promise<void>;
  /** How long a page may be starting; 0 for no limit. */
  readonly timeoutMs: number;
  readonly clock: Clock;
  readonly signal?: AbortSignal;
}

/** Waits until the pages that worked before work again. Returns what is wrong with those that do not. */
export async function watchPages(watch: PageWatch): Promise<string[]> {
  const { before, followsFailure, read, print, onBroken, timeoutMs, clock, signal } = watch;
  const began = clock.steady();
  let awaited = before.filter((page) => works(page) || (followsFailure && fails(page)));
  const worked = new Set(before.filter(works).map(({ url }) => url));
  /** What each page last gave, and since when it has been in that state. */
  const states = new Map<string, { state: string; since: number }>();
  let wasBroken = false;
  for (let isFirst = true; ; isFirst = false) {
    const pages = await read().catch((error): FirstPage[] =>
      awaited.map(({ url, service }) => ({ url, service, error: messageOf(error) })),
    );
    const isAwaited = (page: FirstPage) => awaited.some(({ url }) => url === page.url);
    for (const page of isFirst ? pages.filter((other) => !isAwaited(other)) : []) {
      if (fails(page))
        print(
          `warning: ${responseText(page)}; the release does not fail, because the page was not seen to work before`,
        );
    }
    const now = clock.steady();
    const failures: string[] = [];
    awaited = pages.filter(isAwaited).filter((page) => {
      if (works(page)) {
        print(`${page.service}: ${responseText(page)}`);
        return false;
      }
      const state = page.status === undefined ? "unknown" : isStarting(page) ? "starting" : "failing";
      if (states.get(page.url)?.state !== state) {
        states.set(page.url, { state, since: now });
        if (state !== "unknown") print(`${page.service}: ${responseText(page)}; waiting for it to work again`);
      }
      const lastedMs = now - (states.get(page.url)?.since ?? now);
      const isLate = timeoutMs > 0 && now - began >= Math.max(timeoutMs, state === "failing" ? FAILING_MS : 0);
      if (state === "unknown") {
        if (lastedMs < FAILING_MS && !isLate) return true;
        print(`warning: failed to request ${page.url}, so it was not checked: ${page.error}`);
        return false;
      }
      if (isLate || (state === "failing" && lastedMs >= FAILING_MS)) {
        const earlier = worked.has(page.url) ? "and worked before" : "and the last release has failed too";
        failures.push(`service ${page.service}: ${responseText(page)} after ${ago(now - began)}, ${earlier}`);
      }
      return true;
    });
    if (failures.length > 0 || awaited.length === 0) return failures;
    if (!wasBroken && awaited.some(({ status }) => status !== undefined)) {
      wasBroken = true;
      await onBroken();
    }
    await sleep(clock, POLL_MS, signal);
  }
}

/** The services that have run another image on their data. */
export const newImagesOverData = (services: readonly ComparedService[]): string[] =>
  services.flatMap(({ name, before, after, changed, plan }) => {
    if (!before) return [];
    const old = deployedSpec(before, "").TaskTemplate.ContainerSpec;
    const { Image, Mounts } = deployedSpec(after, "").TaskTemplate.ContainerSpec;
    const hasData = Mounts.some(({ Type, ReadOnly }) => ["volume", "bind"].includes(Type) && !ReadOnly);
    const isRebuilt = !changed && plan !== undefined;
    return hasData && (Image !== old.Image || isRebuilt) ? name : [];
  });

async function readPages(target: EngineAddress, stack: string): Promise<readonly FirstPage[]> {
  const path = `/skein/v1/https/pages?${new URLSearchParams({ stack })}`;
  try {
    return ((await call(target, { path, timeoutMs: REQUEST_TIMEOUT_MS })) as { pages: FirstPage[] }).pages;
  } catch (error) {
    // A manager of an earlier version lacks the route.
    if (error instanceof EngineRefusal && error.code === "notFound") return [];
    throw error;
  }
}

/** Requests the pages before a release. The returned function checks them after it, and returns whether they work. */
export async function beginPageCheck(
  target: EngineAddress,
  stack: string,
  services: readonly ComparedService[],
  lock: Pick<DeployLock, "finish" | "signal">,
  timeoutMs = DEFAULT_WAIT_MS,
): Promise<() => Promise<boolean>> {
  const print = (line: string) => void writeStdout(`${printableLine(line)}\n`);
  const read = () => readPages(target, stack);
  const before = await read();
  for (const { url, error } of before)
    if (error) print(`warning: failed to request ${url}, so it is not checked: ${error}`);
  const { releases = [] } = before.some(fails) ? await listReleases(target, stack) : {};
  const followsFailure = releases.find(({ result }) => result === "ready" || result === "failed")?.result === "failed";
  return async () => {
    // The managers see only healthy tasks, so they would count the release as ready if this client were interrupted.
    const onBroken = () => lock.finish("failed");
    const { signal } = lock;
    const watch = { before, followsFailure, read, print, onBroken, timeoutMs, clock: systemClock, signal };
    const failures = await watchPages(watch);
    if (failures.length === 0) return true;
    const lines = [
      "",
      ...failures,
      `  Nothing was rolled back. To go back, run: skein rollback ${shellWord(stack)}`,
      ...newImagesOverData(services).map(
        (name) => `  ${name} has run a new image on its data, so going back may need a restore from a backup.`,
      ),
      "  If the errors are intended, as for a maintenance page, set the label skein.https.check=false.",
    ];
    for (const line of lines) print(line);
    return false;
  };
}
