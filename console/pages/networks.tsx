/**
 * The map: a rail for each network, a column for each service, a dot where one is on the other. Its other side are all tasks on
 * their nodes (components/hosts.tsx). Places never move by
 * themselves. It is a table, so that it reads as one.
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
import { Way } from "../components/packet-trace.tsx";
import { choose, nodeAt, serviceAt, useLocation } from "../router.ts";
import { usePortHost } from "../capabilities.ts";
import { byName, count, list, rate } from "../format.ts";

/** More services than these are shown a network or a stack at a time. */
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
  const fitting = [...all.values()]
    .filter((service) =>
      matches(
        { name: service.name, stack: service.stack, network: service.networks.map(({ name }) => name).join(" ") },
        terms,
      ),
    )
    .sort(byName);
  const chosen = place.query.get("service") ?? "";
  const services = columnsFor(fitting, chosen);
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
      {ready && rows.size === 0 && <EmptyState otherwise="No overlay network." />}
      {rows.size > 0 && networks.length === 0 && <p class="none">No network fits the filter.</p>}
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
      {fitting.length > services.length && (
        <p class="soft">
          {services.length} of {fitting.length} services: filter by network or stack for the others, or see{" "}
          <a href="/networks?on=nodes">all of them on their nodes</a>.
        </p>
      )}
      <Chosen service={services.find(({ name }) => name === chosen)} host={reach} />
      {chosen !== "" && <TrafficOf service={chosen} talk={talk} />}
      <Broken state={state} />
      <Way services={[...all.values()].sort(byName)} first={chosen} />
    </>
  );
}

/** A column may be far to the right; one that is seen stays where it is. */
const intoView = (column: HTMLElement | null) => column?.scrollIntoView({ block: "nearest", inline: "nearest" });

/** Too many: the chosen one and those that it can talk with come before the others. */
function columnsFor(fitting: readonly ServiceRow[], chosen: string): readonly ServiceRow[] {
  if (fitting.length <= MAX_COLUMNS) return fitting;
  const own = new Set(fitting.find(({ name }) => name === chosen)?.networks.map(({ id }) => id));
  const distance = ({ name, networks }: ServiceRow) =>
    name === chosen ? 0 : networks.some(({ id }) => own.has(id)) ? 1 : 2;
  return [...fitting]
    .sort((a, b) => distance(a) - distance(b))
    .slice(0, MAX_COLUMNS)
    .sort(byName);
}

/** New connections a second between the chosen service and each other one on a network, by name; from outside as its own. */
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
  // What is busy is the rail from the chosen service to the farthest that it talks with, on either side.
  const talking = services.flatMap(({ name }, at) => (name === chosen || rates.has(name) ? [at] : []));
  const [from = 0, to = 0] = rates.size > 0 ? [talking[0], talking.at(-1)] : [];
  return (
    <tr>
      <th scope="row" title={network.name}>
        {network.name}
        {network.internal && <span class="soft"> internal</span>}
      </th>
      {services.map((service, at) => {
        const isBetween = at >= first && at <= last && first >= 0;
        const ends = `${at === first ? " begins" : ""}${at === last ? " ends" : ""}`;
        const lacking = isDegraded(service);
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
                  class={`dot${service.running === 0 ? " empty" : ""}${lacking ? " short" : ""}`}
                  title={`${service.name} on ${network.name}: ${service.running} of ${service.wanted} tasks`}
                />
                <span class="unseen">
                  {service.running} of {service.wanted} tasks
                </span>
                {perSecond !== undefined && (
                  <span class="rate" title="New connections a second">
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
        ? "is on no network of its own"
        : `is on ${list(service.networks.map(({ name, vip }) => (vip ? `${name} as ${vip}` : name)))}`}
      {service.ports.length > 0 && ", from outside at "}
      <span class="ports">
        {service.ports.map((port) => (
          <Port key={`${port.protocol}${port.published}`} port={port} host={host} />
        ))}
      </span>
    </p>
  );
}

/** What nodes report as not as planned, each with its reason; nothing where all is. */
function Broken({ state }: { readonly state: Hosts | undefined }) {
  if (!state) return null;
  const broken = state.hosts.flatMap(({ error, name, networks = [] }) => [
    ...(error ? [{ host: name, what: error, bad: false }] : []),
    ...networks
      .filter(({ differences }) => differences > 0)
      .map(({ differences, name: network }) => ({
        host: name,
        what: `${network} is not as planned there: ${count(differences, "difference")}, being repaired`,
        bad: true,
      })),
  ]);
  const well = state.hosts.filter(({ error }) => !error).length;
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
                See the node<span class="unseen"> {host}</span>
              </a>
            </li>
          ))}
        </ul>
      )}
      {broken.length === 0 && well > 0 && (
        <p class="soft">{well === 1 ? "The one node has" : `All ${well} nodes have`} these networks as planned.</p>
      )}
      {state.left > 0 && <p class="soft">{count(state.left, "more node was", "more nodes were")} not asked.</p>}
    </>
  );
}
