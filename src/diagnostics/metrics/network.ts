/** Network metrics: gossip, convergence, drift repairs, path MTU, conntrack, load balancers and DNS. */
import { dropReasons, type NetworkController } from "../../network/types.ts";
import { byLabel, counter, gauge, type MetricFamily } from "./text.ts";

const count = <T>(items: readonly T[], by: (item: T) => string, known: readonly string[]): Map<string, number> => {
  const counts = new Map(known.map((word) => [word, 0]));
  for (const item of items) counts.set(by(item), (counts.get(by(item)) ?? 0) + 1);
  return counts;
};

/**
 * Starts the known counters at 0. If a series appeared only with its first event, Prometheus's `increase()` would miss
 * that event.
 */
const fromZero = (known: readonly string[], counts: Readonly<Record<string, number>>) =>
  new Map([...known.map((name) => [name, 0] as const), ...Object.entries(counts)]);

/** The gossip statistics that are gauges rather than counters. */
const levels = ["peers", "failedPeers", "networks", "entries"];

function gossipMetrics({ view }: NetworkController): MetricFamily[] {
  const gossip = view.gossip();
  if (!gossip) return [];
  const states = count(gossip.members, ({ state }) => state, ["alive", "suspect", "dead", "left"]);
  const counted = (level: boolean) =>
    Object.entries(gossip.counters).filter(([name]) => levels.includes(name) === level);
  return [
    byLabel("gauge", "skein_gossip_members", "Number of gossip members by state.", "state", states),
    gauge(
      "skein_gossip_health_score",
      "Local gossip health score: 0 is healthy; higher means that this node misses responses and lengthens its timeouts.",
      gossip.health,
    ),
    byLabel(
      "gauge",
      "skein_gossip_queue_messages",
      "Number of gossip messages queued for broadcast.",
      "queue",
      Object.entries(gossip.queues),
    ),
    byLabel(
      "counter",
      "skein_gossip_dropped_total",
      "Number of dropped gossip messages by reason.",
      "reason",
      fromZero(dropReasons, gossip.dropped),
    ),
    byLabel(
      "gauge",
      "skein_gossip_records",
      "Number of peers, networks and table entries that gossip stores.",
      "kind",
      counted(true),
    ),
    byLabel(
      "counter",
      "skein_gossip_events_total",
      "Number of gossip protocol events by type.",
      "event",
      counted(false),
    ),
  ];
}

export function networkMetrics(network: NetworkController): MetricFamily[] {
  const { agreement, backends, dns, endpoints, late, networks, tables } = network.view.measures();
  const repairs = network.view.repairs();
  const paths = network.paths();
  const shared = tables.filter(({ owner }) => !owner.startsWith("container "));
  // Export only the fullest container table: it is the one at risk, and a series per container would have high
  // cardinality.
  const fullest = Math.max(0, ...tables.filter((table) => !shared.includes(table)).map((table) => table.count));
  const entries = [
    ...shared.map((table) => [table.owner, table.count] as const),
    ["fullest container", fullest] as const,
  ];
  const perBackend = (state: "serving" | "draining") =>
    backends.map((backend) => ({
      labels: { service: backend.service, network: backend.network, state },
      value: backend[state],
    }));
  return [
    gauge("skein_networks", "Number of networks on this host.", networks),
    gauge("skein_endpoints", "Number of network endpoints on this host.", endpoints),
    ...gossipMetrics(network),
    {
      name: "skein_convergence_seconds",
      help: "Time until other nodes acknowledged that a task was announced or withdrawn, in seconds.",
      type: "histogram",
      samples: [{ value: agreement }],
    },
    counter(
      "skein_convergence_late_total",
      "Number of times that a node did not acknowledge such a change in time.",
      late,
    ),
    byLabel(
      "counter",
      "skein_repairs_total",
      "Number of repairs of kernel network state that another program changed, by kind.",
      "kind",
      fromZero(["link", "address", "route", "table"], repairs.byKind),
    ),
    {
      name: "skein_path_mtu_bytes",
      help: "Measured path MTU to another host in bytes; 0 if it does not respond.",
      type: "gauge",
      samples: paths.map(({ host, mtu = 0 }) => ({ labels: { host }, value: mtu })),
    },
    byLabel(
      "gauge",
      "skein_path_mtu_expected_bytes",
      "Expected path MTU to another host in bytes.",
      "host",
      paths.map(({ host, expected }) => [host, expected] as const),
    ),
    byLabel(
      "gauge",
      "skein_conntrack_entries",
      "Number of entries in each conntrack table.",
      "table",
      tables.length > 0 ? entries : [],
    ),
    ...(tables[0]
      ? [gauge("skein_conntrack_entries_limit", "Maximum number of entries in a conntrack table.", tables[0].max)]
      : []),
    gauge(
      "skein_conntrack_tables_full",
      "Number of conntrack tables that are full.",
      network.fullConnectionTables().length,
    ),
    {
      name: "skein_balancer_backends",
      help: "Number of load balancer backends on this host by service, network and state.",
      type: "gauge",
      samples: [...perBackend("serving"), ...perBackend("draining")],
    },
    counter("skein_dns_queries_total", "Number of DNS queries from containers.", dns.queries),
    counter("skein_dns_forwarded_total", "Number of DNS queries forwarded to upstream servers.", dns.forwarded),
    counter("skein_dns_failed_total", "Number of forwarded DNS queries that got no response.", dns.failed),
    gauge("skein_dns_pending", "Number of forwarded DNS queries in flight.", dns.pending),
  ];
}
