/** The JSON of `GET /skein/v1/stats`. It has no imports, because the console's page loads it too. */

/** What a service used in a period, on all nodes. Null means unknown, or that no task ran. */
export interface StatsValues {
  /** The mean number of CPUs in use while a task ran. 1 is the 100 % of `docker stats`. */
  readonly cpu: number | null;
  readonly cpuSeconds: number | null;
  /** How long its CPU limit has held its tasks back. */
  readonly throttledSeconds: number | null;
  /** The peak, without reclaimable cache. */
  readonly memoryBytes: number | null;
  readonly oomKills: number | null;
  readonly restarts: number | null;
  readonly receivedBytes: number | null;
  readonly sentBytes: number | null;
  /** Through the HTTPS proxy. */
  readonly requests: number | null;
  /** The responses with a status of 500 or more. */
  readonly errors: number | null;
  /** The mean time until the response's headers. */
  readonly responseMs: number | null;
}

export interface ServiceStats extends StatsValues {
  readonly name: string;
  readonly stack: string;
  readonly isRemoved: boolean;
  /** The nodes in `missing` that have a task of it. Its values may be too low. */
  readonly missingNodes: readonly string[];
  /** `at` is in milliseconds since the epoch. */
  readonly lastOomKill?: { readonly at: number; readonly node: string };
  /** One for each of the report's `periods`. */
  readonly points: readonly StatsValues[];
}

export interface StatsReport {
  /** In milliseconds since the epoch. */
  readonly since: number;
  readonly until: number;
  readonly stepMs: number;
  /** When each point begins, and how many of its seconds were recorded. */
  readonly periods: readonly { readonly at: number; readonly seconds: number }[];
  readonly services: readonly ServiceStats[];
  /** The nodes whose rows are missing, entirely or in part. `reason` is a clause such as "it is down". */
  readonly missing: readonly { readonly node: string; readonly reason: string }[];
}

export interface StatsQuery {
  /** A stack or a service; "" for all. */
  readonly name: string;
  /** In milliseconds since the epoch. Without `since`, the report has the samples of the last five minutes. */
  readonly since?: number | undefined;
  readonly until?: number | undefined;
  /** The most periods into which the time is divided. */
  readonly points: number;
}
