/** Reads the counters of this node's HTTPS proxy, and remembers each domain's recent requests. */
import { type Clock, timeLimit } from "../../base/time/clock.ts";
import { connectToProxy } from "../../engine/swarm/proxy-socket.ts";
import type { RouteTraffic } from "../../swarm/calls/stats-calls.ts";
import {
  COUNTERS_COMMAND,
  COUNTERS_SOCKET,
  countedSince,
  type ProxyCounters,
  parseCounters,
  type RouteCounts,
} from "../../swarm/https/haproxy-counters.ts";
import { PROXY_UNREAD, SAMPLE_MS, STATS_RETENTION_MS, TRAFFIC_PERIOD_MS, TRAFFIC_PERIODS } from "./cells.ts";
import type { AddStats } from "./task-meter.ts";

const READ_TIMEOUT_MS = 3_000;
const MAX_RESPONSE_LENGTH = 8 << 20;
const SAMPLES_PER_PERIOD = TRAFFIC_PERIOD_MS / SAMPLE_MS;
const RETAINED_SAMPLES = TRAFFIC_PERIODS * SAMPLES_PER_PERIOD;

export interface RunningProxy {
  readonly id: string;
  readonly pid: number;
  /** It ran before this daemon, so its counters so far belong to an unknown time. */
  readonly isAdopted: boolean;
  /** It still waits for its first configuration. */
  readonly isStarting: boolean;
}

interface RouteHistory extends Pick<RouteTraffic, "service" | "domain"> {
  /** Newest first. The first one is still being counted. */
  readonly samples: [requests: number, errors: number][];
  seenAt: number;
  workedAt?: number;
  failingSince?: number | undefined;
}

async function readCounters(pid: number, signal: AbortSignal): Promise<string> {
  const socket = connectToProxy(pid, COUNTERS_SOCKET, signal).setEncoding("latin1");
  socket.write(COUNTERS_COMMAND);
  let text = "";
  for await (const chunk of socket) {
    text += chunk;
    if (text.length > MAX_RESPONSE_LENGTH) throw new Error("HAProxy's response is too long");
  }
  return text;
}

export class ProxyMeter {
  readonly #clock: Clock;
  readonly #add: AddStats;
  readonly #read: typeof readCounters;
  #counters = new Map<string, ProxyCounters>();
  readonly #routes = new Map<string, RouteHistory>();
  #isUnread = false;

  constructor(clock: Clock, add: AddStats, read = readCounters) {
    this.#clock = clock;
    this.#add = add;
    this.#read = read;
  }

  /** Calls must not overlap, because an older reading would look like counters that have wrapped around. */
  async sample(proxies: readonly RunningProxy[]): Promise<void> {
    const earlier = this.#counters;
    this.#counters = new Map([...earlier].filter(([id]) => proxies.some((proxy) => proxy.id === id)));
    let isRead = false;
    for (const { id, pid, isAdopted } of proxies) {
      using limit = timeLimit(this.#clock, READ_TIMEOUT_MS);
      try {
        const now = parseCounters(await this.#read(pid, limit.signal));
        this.#counters.set(id, now);
        isRead = true;
        if (earlier.has(id) || !isAdopted) for (const counts of countedSince(earlier.get(id), now)) this.#count(counts);
      } catch {
        // It is starting or stopping, or a leader of an earlier version has configured it without counters.
      }
    }
    this.#isUnread = !isRead && proxies.some(({ isStarting }) => !isStarting);
  }

  #count({ service, domain, ...counts }: RouteCounts): void {
    if (counts.requests + counts.errors + counts.responseMs === 0) return;
    this.#add(service, "", counts);
    const route = this.#routes.getOrInsert(`${service}/${domain}`, { service, domain, samples: [], seenAt: 0 });
    const [requests, errors] = route.samples[0] ?? [0, 0];
    route.samples[0] = [requests + counts.requests, errors + counts.errors];
    route.seenAt = this.#clock.steady();
  }

  /** Ends the current sample. */
  advance(): void {
    if (this.#isUnread) this.#add(PROXY_UNREAD, "", { ms: SAMPLE_MS });
    const now = this.#clock.steady();
    for (const [key, route] of this.#routes) {
      const [requests, errors] = route.samples[0] ?? [0, 0];
      if (2 * errors > requests) route.failingSince ??= now;
      else if (requests > 0) Object.assign(route, { workedAt: now, failingSince: undefined });
      route.samples.unshift([0, 0]);
      route.samples.splice(RETAINED_SAMPLES + 1);
      if (now - route.seenAt > STATS_RETENTION_MS) this.#routes.delete(key);
    }
  }

  traffic(): RouteTraffic[] {
    const now = this.#clock.steady();
    return [...this.#routes.values()].map(({ service, domain, samples, workedAt, failingSince }) => {
      const periods: RouteTraffic["periods"] = [];
      for (const [index, [requests, errors]] of samples.slice(1).entries()) {
        const at = Math.floor(index / SAMPLES_PER_PERIOD);
        const [allRequests, allErrors] = periods[at] ?? [0, 0];
        periods[at] = [allRequests + requests, allErrors + errors];
      }
      return {
        service,
        domain,
        periods,
        ...(workedAt !== undefined && { workedAgoMs: now - workedAt }),
        ...(failingSince !== undefined && { failingForMs: now - failingSince }),
      };
    });
  }
}
