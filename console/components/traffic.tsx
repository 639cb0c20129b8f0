/**
 * Shows a service's current traffic by peer. Its nodes count connections in its containers only while this is
 * displayed.
 */
import { useEffect, useState } from "preact/hooks";
import type { TrafficRow } from "../../src/diagnostics/watch/types.ts";
import { useTopic, useTopics } from "../subscriptions.ts";
import { serviceAt } from "../router.ts";
import { count, number, rate } from "../format.ts";
import { MAX_USAGE_TOPICS, traffic } from "./load.tsx";

export interface TrafficPeer {
  readonly rows: readonly TrafficRow[];
  /** The number of nodes that run the service; `unmeasured` lists those that do not report traffic. */
  readonly nodes: number;
  readonly unmeasured: readonly string[];
}

/** Sums a service's traffic over its nodes. `service` is a name, or "" for none. */
export function useTraffic(service: string): TrafficPeer {
  const tasks = [...useTopic(service && `tasks:${service}`).rows.values()].filter(({ state }) => state === "running");
  const nodes = new Map(tasks.map(({ node, nodeName }) => [node, nodeName]));
  const queried = [...nodes.keys()].sort().slice(0, MAX_USAGE_TOPICS);
  const tables = useTopics(queried.map((node) => `traffic:${service}@${node}` as const));
  const rows = new Map<string, TrafficRow>();
  for (const row of tables.flatMap((table) => [...table.rows.values()])) {
    const known = rows.get(row.id);
    rows.set(row.id, known ? sum(known, row) : row);
  }
  const unmeasured = queried.filter((_, at) => tables[at]?.refused).map((node) => nodes.get(node) ?? node);
  return { rows: [...rows.values()].sort((a, b) => weight(b) - weight(a)), nodes: nodes.size, unmeasured };
}

const weight = ({ sent, received }: TrafficRow) => sent + received;

const sum = (a: TrafficRow, b: TrafficRow): TrafficRow => ({
  ...a,
  opened: a.opened + b.opened,
  open: a.open + b.open,
  sent: a.sent + b.sent,
  received: a.received + b.received,
});

/** How long to wait before reporting no traffic, since a rate needs two samples. */
const SAMPLE_TIMEOUT_MS = 4_000;

export function TrafficOf({ service, talk }: { readonly service: string; readonly talk: TrafficPeer }) {
  const [isLate, setLate] = useState(false);
  useEffect(() => {
    setLate(false);
    const timer = setTimeout(() => setLate(true), SAMPLE_TIMEOUT_MS);
    return () => clearTimeout(timer);
  }, [service]);
  const { rows, nodes, unmeasured } = talk;
  if (nodes === 0) return null;
  return (
    <section class="traffic">
      {rows.length === 0 && <p class="soft">{isLate ? `${service} has no traffic.` : "Measuring …"}</p>}
      {rows.length > 0 && (
        <table class="fold">
          <caption class="unseen">Current traffic of {service}</caption>
          <thead>
            <tr>
              <th>Peers of {service}</th>
              <th>Connections</th>
              <th>Traffic</th>
            </tr>
          </thead>
          <tbody>
            {rows.map((row) => (
              <tr key={row.id}>
                <td class="name">
                  <With row={row} />
                </td>
                <td class="tight">
                  {rate(row.opened)} new, {number(row.open)} open
                </td>
                <td class="tight">{traffic(row)}</td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
      {nodes > MAX_USAGE_TOPICS && (
        <p class="soft">
          Measured on {MAX_USAGE_TOPICS} of its {count(nodes, "node")}.
        </p>
      )}
      {unmeasured.length > 0 && <p class="soft">Not measured on {unmeasured.join(", ")}.</p>}
    </section>
  );
}

function With({ row: { way, service, network } }: { readonly row: TrafficRow }) {
  if (service === "") {
    const where = network === "" ? "external addresses" : `others on ${network}`;
    return way === "calls" ? <>calls {where}</> : <>called from {network === "" ? "outside" : where}</>;
  }
  return (
    <>
      {way === "calls" ? "calls " : "called by "}
      <a href={serviceAt(service)}>{service}</a> <span class="soft">on {network}</span>
    </>
  );
}
