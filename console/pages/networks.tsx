/**
 * The Networks page: a map with a row per network, a column per service and a dot for each attachment. The layout is
 * stable, and it is an HTML table for accessibility. The alternative view by node is in components/hosts.tsx.
 */
import type { ShownNetwork as HostNetwork } from "../../src/engine/inspect/types.ts";
import type { NetworkRow, ServiceRow, TrafficRow } from "../../src/engine/watch/types.ts";
import { useApi } from "../api.ts";
import { matches, parseFilter } from "../filter.ts";
import { useTopic } from "../subscriptions.ts";
import { EmptyState } from "../components/containers.tsx";
import { HostsLayer, Layers } from "../components/hosts.tsx";
import { Filter, isDegraded, Port } from "../components/common.tsx";
import { TrafficOf, useTraffic } from "../components/traffic.tsx";
import { PacketTrace } from "../components/packet-trace.tsx";
import { choose, nodeAt, serviceAt, useLocation } from "../router.ts";
import { usePortHost } from "../capabilities.ts";
import { byName, count, list, rate } from "../format.ts";

/** The maximum number of service columns. The user filters by network or stack to see the others. */
const MAX_COLUMNS = 60;

interface Hosts {
  readonly hosts: readonly {
    readonly id: string;
    readonly name: string;
    readonly networks?: readonly HostNetwork[];
    readonly error?: string;
  }[];
  readonly left: number;
}

export function NetworksPage() {
  return useLocation().query.get("on") === "nodes" ? <HostsLayer /> : <Rails />;
}

function Rails() {
  const { rows, ready } = useTopic("networks");
  const all = useTopic("services").rows;
  const place = useLocation();
  const query = place.query.get("q") ?? "";
  const terms = parseFilter(query, ["name", "stack", "network"]);
  const reach = usePortHost();
  const { value: state } = useApi<Hosts>(ready && rows.size > 0 ? "/api/networks/state" : "", [...rows.keys()].join());
  const matching = [...all.values()]
    .filter((service) =>
      matches(
        { name: service.name, stack: service.stack, network: service.networks.map(({ name }) => name).join(" ") },
        terms,
      ),
    )
    .sort(byName);
  const chosen = place.query.get("service") ?? "";
  const services = columnsFor(matching, chosen);
  const ids = new Set(services.map(({ id }) => id));
  const networks = [...rows.values()]
    .filter((network) => query === "" || network.services.some((id) => ids.has(id)))
    .sort((a, b) => Number(b.ingress) - Number(a.ingress) || byName(a, b));
  const talk = useTraffic(services.some(({ name }) => name === chosen) ? chosen : "");
  return (
    <>
      <div class="head">
        <h1>Networks</h1>
        <Layers on="networks" />
        <span class="soft">{ready && count(networks.length, "overlay network")}</span>
        <span class="push">
          <Filter value={query} example="network:backend stack:shop" />
        </span>
      </div>
      {ready && rows.size === 0 && <EmptyState otherwise="No overlay networks." />}
      {rows.size > 0 && networks.length === 0 && <p class="none">No network matches the filter.</p>}
      {networks.length > 0 && (
        <div class="scroll">
          <table class="map">
            <caption class="unseen">Which service is on which network</caption>
            <thead>
              <tr>
                <th>Network</th>
                {services.map((service) => (
                  <th
                    key={service.id}
                    ref={service.name === chosen ? intoView : null}
                    scope="col"
                    class={service.name === chosen ? "column chosen" : "column"}
                  >
                    <button
                      type="button"
                      aria-pressed={service.name === chosen}
                      title={service.name}
                      onClick={() => choose({ service: service.name === chosen ? "" : service.name })}
                    >
                      {service.name}
                    </button>
                  </th>
                ))}
                <th class="rest">Subnet</th>
              </tr>
            </thead>
            <tbody>
              {networks.map((network) => (
                <Rail
                  key={network.id}
                  network={network}
                  services={services}
                  chosen={chosen}
                  rates={ratesOn(network, chosen, talk.rows)}
                />
              ))}
            </tbody>
          </table>
        </div>
      )}
      {matching.length > services.length && (
        <p class="soft">
          {services.length} of {matching.length} services: filter by network or stack for the others, or see{" "}
          <a href="/networks?on=nodes">all of them on their nodes</a>.
        </p>
      )}
      <Chosen service={services.find(({ name }) => name === chosen)} host={reach} />
      {chosen !== "" && <TrafficOf service={chosen} talk={talk} />}
      <Broken state={state} />
      <PacketTrace services={[...all.values()].sort(byName)} first={chosen} />
    </>
  );
}

/** Scrolls a column into view, unless it is already visible. */
const intoView = (column: HTMLElement | null) => column?.scrollIntoView({ block: "nearest", inline: "nearest" });

/**
 * Selects the columns. If there are too many, the selected service and those that share a network with it take
 * priority.
 */
function columnsFor(matching: readonly ServiceRow[], chosen: string): readonly ServiceRow[] {
  if (matching.length <= MAX_COLUMNS) return matching;
  const own = new Set(matching.find(({ name }) => name === chosen)?.networks.map(({ id }) => id));
  const distance = ({ name, networks }: ServiceRow) =>
    name === chosen ? 0 : networks.some(({ id }) => own.has(id)) ? 1 : 2;
  return [...matching]
    .sort((a, b) => distance(a) - distance(b))
    .slice(0, MAX_COLUMNS)
    .sort(byName);
}

/**
 * Returns new connections per second between the selected service and each peer on a network. Ingress traffic is listed
 * under the service itself.
 */
function ratesOn(
  { name, ingress }: NetworkRow,
  chosen: string,
  rows: readonly TrafficRow[],
): ReadonlyMap<string, number> {
  const found = new Map<string, number>();
  for (const { way, network, service, opened, open, sent, received } of rows) {
    const isFromOutside = ingress && way === "called" && service === "" && (network === "" || network === name);
    if (!isFromOutside && (network !== name || service === "")) continue;
    if (opened + open + sent + received === 0) continue;
    const other = isFromOutside ? chosen : service;
    found.set(other, (found.get(other) ?? 0) + opened);
  }
  return found;
}

function Rail({
  network,
  services,
  chosen,
  rates,
}: {
  readonly network: NetworkRow;
  readonly services: readonly ServiceRow[];
  readonly chosen: string;
  readonly rates: ReadonlyMap<string, number>;
}) {
  const on = services.map(({ id }) => network.services.includes(id));
  const [first, last] = [on.indexOf(true), on.lastIndexOf(true)];
  // Highlight the row from the selected service to its farthest active peer on each side.
  const active = services.flatMap(({ name }, at) => (name === chosen || rates.has(name) ? [at] : []));
  const [from = 0, to = 0] = rates.size > 0 ? [active[0], active.at(-1)] : [];
  return (
    <tr>
      <th scope="row" title={network.name}>
        {network.name}
        {network.internal && <span class="soft"> internal</span>}
      </th>
      {services.map((service, at) => {
        const isBetween = at >= first && at <= last && first >= 0;
        const ends = `${at === first ? " begins" : ""}${at === last ? " ends" : ""}`;
        const degraded = isDegraded(service);
        const perSecond = rates.get(service.name);
        const busy = from < to && at >= from && at <= to;
        const busyEnds = busy ? ` busy${at === from ? " busy-begins" : ""}${at === to ? " busy-ends" : ""}` : "";
        return (
          <td
            key={service.id}
            class={`${isBetween ? `rail${ends}` : ""}${busyEnds}${service.name === chosen ? " chosen" : ""}`}
          >
            {on[at] && (
              <>
                <i
                  class={`dot${service.running === 0 ? " empty" : ""}${degraded ? " short" : ""}`}
                  title={`${service.name} on ${network.name}: ${service.running} of ${service.wanted} tasks`}
                />
                <span class="unseen">
                  {service.running} of {service.wanted} tasks
                </span>
                {perSecond !== undefined && (
                  <span class="rate" title="New connections per second">
                    {rate(perSecond)}
                  </span>
                )}
              </>
            )}
          </td>
        );
      })}
      <td class="rest mono">{network.subnets.join(" ")}</td>
    </tr>
  );
}

function Chosen({ service, host }: { readonly service: ServiceRow | undefined; readonly host: string }) {
  if (!service) return null;
  return (
    <p class="chosen-line">
      <a href={serviceAt(service.name)}>{service.name}</a>{" "}
      {service.networks.length === 0
        ? "is not attached to a network"
        : `is on ${list(service.networks.map(({ name, vip }) => (vip ? `${name} as ${vip}` : name)))}`}
      {service.ports.length > 0 && ", published at "}
      <span class="ports">
        {service.ports.map((port) => (
          <Port key={`${port.protocol}${port.published}`} port={port} host={host} />
        ))}
      </span>
    </p>
  );
}

/** Lists the nodes that report network drift or cannot be queried. */
function Broken({ state }: { readonly state: Hosts | undefined }) {
  if (!state) return null;
  const broken = state.hosts.flatMap(({ error, name, networks = [] }) => [
    ...(error ? [{ host: name, what: error, bad: false }] : []),
    ...networks
      .filter(({ differences }) => differences > 0)
      .map(({ differences, name: network }) => ({
        host: name,
        what: `${network} is out of sync: ${count(differences, "difference")}, being repaired`,
        bad: true,
      })),
  ]);
  const responding = state.hosts.filter(({ error }) => !error).length;
  return (
    <>
      {broken.length > 0 && (
        <ul class="marks">
          {broken.map(({ bad, host, what }) => (
            <li key={host + what} class={bad ? "is-bad" : ""}>
              <span>
                <b>{host}</b> {what}
              </span>
              <a class="next" href={nodeAt(host)}>
                View node<span class="unseen"> {host}</span>
              </a>
            </li>
          ))}
        </ul>
      )}
      {broken.length === 0 && responding > 0 && (
        <p class="soft">These networks are in sync on {responding === 1 ? "1 node" : `all ${responding} nodes`}.</p>
      )}
      {state.left > 0 && <p class="soft">{count(state.left, "more node was", "more nodes were")} not queried.</p>}
    </>
  );
}
