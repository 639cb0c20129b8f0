/**
 * The Networks page: a map with a row per network that lists its services by name. Rows wrap, so the map grows
 * downwards and stays readable with many services. The alternative view by node is in components/hosts.tsx.
 */
import type { ShownNetwork as HostNetwork } from "../../src/diagnostics/inspect/types.ts";
import type { TrafficRow } from "../../src/diagnostics/watch/types.ts";
import type { NetworkRow, ServiceRow } from "../../src/diagnostics/rows/types.ts";
import { useQuietApi } from "../api.ts";
import { matches, parseFilter } from "../filter.ts";
import { useNodeStates } from "../node-states.ts";
import { useTopic } from "../subscriptions.ts";
import { Opener } from "../components/action.tsx";
import { EmptyState } from "../components/containers.tsx";
import { CreateNetwork } from "../components/create-network.tsx";
import { HostsLayer, Layers } from "../components/hosts.tsx";
import { Filter, Port, Table } from "../components/common.tsx";
import { TrafficOf, useTraffic } from "../components/traffic.tsx";
import { PacketTrace } from "../components/packet-trace.tsx";
import { choose, networkAt, nodeAt, serviceAt, useLocation } from "../router.ts";
import { usePortHost, useSwarmAdmin } from "../capabilities.ts";
import { byName, count, list, number, rate } from "../format.ts";
import { isDegraded } from "../../src/diagnostics/rows/degraded.ts";

/** The most services in one row. The network's page has all of them. */
const MAX_MEMBERS = 80;

export interface Hosts {
  readonly hosts: readonly {
    readonly id: string;
    readonly name: string;
    readonly networks?: readonly HostNetwork[];
    readonly error?: string;
  }[];
  readonly left: number;
}

export function NetworksPage() {
  return useLocation().query.get("on") === "nodes" ? <HostsLayer /> : <NetworkMap />;
}

function NetworkMap() {
  const { rows, ready } = useTopic("networks");
  const all = useTopic("services").rows;
  const place = useLocation();
  const query = place.query.get("q") ?? "";
  const terms = parseFilter(query, ["name", "stack", "network", "subnet"]);
  const reach = usePortHost();
  const creates = useSwarmAdmin();
  const { value: state } = useQuietApi<Hosts>(
    ready && rows.size > 0 ? "/api/networks/state" : "",
    `${[...rows.keys()]}/${useNodeStates()}`,
  );
  const chosen = [...all.values()].find(({ name }) => name === place.query.get("service"));
  const talk = useTraffic(chosen?.name ?? "");
  const networks = [...rows.values()]
    .sort((a, b) => Number(b.ingress) - Number(a.ingress) || byName(a, b))
    .map((network) => ({
      network,
      members: network.services
        .flatMap((id) => all.get(id) ?? [])
        .filter(({ name, stack }) =>
          matches({ name, stack, network: network.name, subnet: network.subnets.join(" ") }, terms),
        )
        .sort(byName),
    }))
    .filter(
      ({ network: { name, stack, subnets }, members }) =>
        members.length > 0 || matches({ stack, network: name, subnet: subnets.join(" ") }, terms),
    );
  const attached = new Set([...rows.values()].flatMap(({ services }) => services));
  const detached = ready ? [...all.keys()].filter((id) => !attached.has(id)).length : 0;
  return (
    <>
      <div class="head">
        <h1>Networks</h1>
        <Layers on="networks" />
        <span class="soft">{ready && number(networks.length)}</span>
        <span class="push">
          <Filter value={query} example="network:backend stack:shop" />
        </span>
        {creates && <Opener label="Create a network …" dialog={(close) => <CreateNetwork close={close} />} />}
      </div>
      {ready && rows.size === 0 && <EmptyState otherwise="No overlay networks." />}
      {rows.size > 0 && networks.length === 0 && <p class="none">No network matches the filter.</p>}
      <div class="map">
        {networks.length > 0 && (
          <Table
            heads={["Network", "Services: select one to see its networks and traffic"]}
            rows={networks}
            row={({ network, members }) => (
              <NetworkLine
                key={network.id}
                network={network}
                members={members}
                chosen={chosen}
                rates={ratesOn(network, chosen?.name ?? "", talk.rows)}
              />
            )}
          />
        )}
        {chosen && (
          <div class="card selection">
            <Chosen service={chosen} host={reach} />
            <TrafficOf service={chosen.name} talk={talk} />
          </div>
        )}
      </div>
      {detached > 0 && <p class="soft">{count(detached, "service is", "services are")} on no overlay network.</p>}
      <Broken state={state} />
      <PacketTrace services={[...all.values()].sort(byName)} first={place.query.get("service") ?? ""} />
    </>
  );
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

interface NetworkLineProps {
  readonly network: NetworkRow;
  readonly members: readonly ServiceRow[];
  readonly chosen: ServiceRow | undefined;
  readonly rates: ReadonlyMap<string, number>;
}

function NetworkLine({ network, members, chosen, rates }: NetworkLineProps) {
  const shown = members.filter((service, at) => at < MAX_MEMBERS || service === chosen || rates.has(service.name));
  return (
    <tr class={chosen && network.services.includes(chosen.id) ? "joined" : ""}>
      <td class="name">
        <a href={networkAt(network.name)} data-row>
          {network.name}
        </a>
        <span class="why soft mono">
          {network.subnets.join(" ")}
          {network.internal && " internal"}
        </span>
      </td>
      <td class="members">
        <div>
          {members.length === 0 && <span class="soft">No services</span>}
          {shown.map((service) => {
            const { id, name, ports, running, wanted, failures } = service;
            const tone = isDegraded(service) ? (failures > 0 ? "bad" : "warn") : running > 0 ? "ok" : "skipped";
            const perSecond = rates.get(name);
            const published = ports.filter(({ mode }) => mode === "ingress").map((port) => ` :${port.published}`);
            return (
              <button
                key={id}
                type="button"
                class={`status is-${tone}`}
                aria-pressed={service === chosen}
                title={`${running} of ${count(wanted, "task")} running`}
                onClick={() => choose({ service: service === chosen ? "" : name })}
              >
                {name}
                {network.ingress && <span class="soft">{published.slice(0, 3)}</span>}
                {isDegraded(service) && (
                  <span class={tone}>
                    {" "}
                    {running}/{wanted}
                  </span>
                )}
                {perSecond !== undefined && (
                  <span class="rate" title="New connections per second">
                    {" "}
                    {rate(perSecond)}
                  </span>
                )}
              </button>
            );
          })}
          {members.length > shown.length && <a href={networkAt(network.name)}>{members.length - shown.length} more</a>}
        </div>
      </td>
    </tr>
  );
}

function Chosen({ service, host }: { readonly service: ServiceRow; readonly host: string }) {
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
  const broken = state.hosts.flatMap(({ error, id, name, networks = [] }) => [
    ...(error ? [{ id, host: name, what: error, bad: false }] : []),
    ...networks
      .filter(({ differences }) => differences > 0)
      .map(({ differences, name: network }) => ({
        id,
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
          {broken.map(({ bad, id, host, what }) => (
            <li key={id + what} class={bad ? "is-bad" : ""}>
              <span>
                <b>{host}</b> {what}
              </span>
              <a class="next" href={nodeAt(id)}>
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
