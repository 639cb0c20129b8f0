/** Evaluates the log of client.py. Pure. */

/** A request that is not acknowledged within this time has failed. */
const DEADLINE_MS = 1_000;
/** Fewer failures in a row are no outage: one dead replica of three causes them too. */
const MIN_OUTAGE_REQUESTS = 3;

export interface Request {
  readonly number: number;
  readonly sentAt: number;
  /** Also if that was too late. */
  readonly isAcknowledged: boolean;
  readonly isServed: boolean;
}

/** Returns the requests whose deadline has passed, in order. */
export function parseRequests(log: string): Request[] {
  const [sent, acknowledged] = [new Map<number, number>(), new Map<number, number>()];
  let now = 0;
  for (const [, number, event, time] of log.matchAll(/^(\d+) (sent|acknowledged) (\d+) /gm)) {
    now = Math.max(now, Number(time));
    (event === "sent" ? sent : acknowledged).set(Number(number), Number(time));
  }
  return [...sent]
    .filter(([, sentAt]) => now - sentAt > DEADLINE_MS)
    .map(([number, sentAt]) => {
      const at = acknowledged.get(number);
      return {
        number,
        sentAt,
        isAcknowledged: at !== undefined,
        isServed: at !== undefined && at - sentAt <= DEADLINE_MS,
      };
    });
}

/** The length of each outage in seconds: from its first failed request to the next that was served, or to the last. */
export function outagesOf(requests: readonly Request[]): number[] {
  const outages: number[] = [];
  let failures: Request[] = [];
  for (const request of requests) {
    if (!request.isServed) failures.push(request);
    if (!request.isServed && request !== requests.at(-1)) continue;
    const [first] = failures;
    if (first && failures.length >= MIN_OUTAGE_REQUESTS) outages.push((request.sentAt - first.sentAt) / 1000);
    failures = [];
  }
  return outages;
}

export const lostWrites = (requests: readonly Request[], stored: ReadonlySet<number>): number[] =>
  requests.filter(({ number, isAcknowledged }) => isAcknowledged && !stored.has(number)).map(({ number }) => number);
