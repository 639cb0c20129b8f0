/**
 * The part of HAProxy's configuration that counts each route's requests, and the parser of those counters. They are in a
 * stick table, because a backend's own statistics know no domains, and average the times of the last 1024 requests. Pure.
 */

/** An abstract socket, so only the proxy's own network namespace reaches it. */
export const COUNTERS_SOCKET = "skein-counters";
export const COUNTERS_COMMAND = "show info;show table requests\n";
/** The counters have 32 bits, and wrap around. */
const COUNTER_RANGE = 2 ** 32;

export const counterConfiguration = {
  global: `  stats socket abns@${COUNTERS_SOCKET} level operator
  tune.stick-counters 4
`,
  /** They expect `txn.backend` and `txn.site`. A request without a response counts with the time that it has waited. */
  rules: `  http-request track-sc3 var(txn.backend),concat(/,txn.site) table requests
  http-request set-var(txn.began) date(0,ms)
  http-after-response sc-inc-gpc(0,3)
  http-after-response sc-inc-gpc(1,3) if { status ge 500 }
  http-after-response sc-add-gpc(2,3) res.timer.hdr if { res.timer.hdr gt 0 }
  http-after-response sc-add-gpc(2,3) date(0,ms),sub(txn.began) unless { res.timer.hdr ge 0 }
`,
  section: `backend requests
  stick-table type string len 400 size 100k store gpc(3)
`,
};

export interface RouteCounts {
  readonly service: string;
  readonly domain: string;
  readonly requests: number;
  readonly errors: number;
  readonly responseMs: number;
}

export interface ProxyCounters {
  /** The process that has counted. Each reload starts another, which begins at zero. */
  readonly worker: string;
  readonly routes: ReadonlyMap<string, RouteCounts>;
}

/** Parses the response to `COUNTERS_COMMAND`. */
export function parseCounters(text: string): ProxyCounters {
  const worker = /^Pid: (\d+)$/m.exec(text)?.[1];
  if (!worker || !text.includes("# table: requests")) throw new Error("HAProxy did not return its counters");
  const entries = text.matchAll(/ key=(([\w.-]+):[\d-]+\/([\w.*-]+)) .*gpc0=(\d+) gpc1=(\d+) gpc2=(\d+)/g);
  const routes = entries.map(([, key = "", service = "", domain = "", ...counts]) => {
    const [requests = 0, errors = 0, responseMs = 0] = counts.map(Number);
    return [key, { service, domain, requests, errors, responseMs }] as const;
  });
  return { worker, routes: new Map(routes) };
}

/** What was counted since an earlier reading of the same proxy. */
export function countedSince(before: ProxyCounters | undefined, now: ProxyCounters): RouteCounts[] {
  return [...now.routes].map(([key, counts]) => {
    const earlier = before?.worker === now.worker ? before.routes.get(key) : undefined;
    const since = (field: "requests" | "errors" | "responseMs") =>
      (counts[field] - (earlier?.[field] ?? 0) + COUNTER_RANGE) % COUNTER_RANGE;
    return { ...counts, requests: since("requests"), errors: since("errors"), responseMs: since("responseMs") };
  });
}
