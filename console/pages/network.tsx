/** The page of one overlay network: its settings, its services and its state on each node. */
import type { NetworkRow } from "../../src/diagnostics/rows/types.ts";
import { apiRequest, ONCE, useApi, useQuietApi } from "../api.ts";
import { usePermission, usePortHost } from "../capabilities.ts";
import { Action, Opener, RemovalBlockers } from "../components/action.tsx";
import { Failure, Port, ReplicaBar, Table } from "../components/common.tsx";
import { Missing } from "../components/missing.tsx";
import { FlowGraph } from "../components/flow-graph.tsx";
import { PolicyCheck } from "../components/policy-check.tsx";
import { byName, count } from "../format.ts";
import { explainLabel } from "../label-help.ts";
import { useNodeStates } from "../node-states.ts";
import { navigate, networkAt, nodeAt, serviceAt, stackAt } from "../router.ts";
import { useTopic } from "../subscriptions.ts";
import type { Hosts } from "./networks.tsx";
import { shellWord } from "../../src/base/quoting.ts";

interface NetworkOptions {
  readonly labels: Readonly<Record<string, string>>;
  readonly options: Readonly<Record<string, string>>;
}

export function NetworkPage({ name }: { readonly name: string }) {
  const { rows, ready } = useTopic("networks");
  const network = [...rows.values()].find((one) => one.name === name || one.id === name);
  if (network) return <Known network={network} />;
  return <Missing kind="Network" name={name} isKnown={ready} />;
}

function Known({ network }: { readonly network: NetworkRow }) {
  const all = useTopic("services").rows;
  const services = network.services.flatMap((id) => all.get(id) ?? []).sort(byName);
  const host = usePortHost();
  const removes = usePermission("admin") && !network.ingress;
  return (
    <>
      <div class="head">
        <h1>{network.name}</h1>
        <span class="soft">{network.ingress ? "the network of the routing mesh" : "overlay network"}</span>
        {removes && (
          <span class="buttons push">
            <Opener label="Remove …" dialog={(close) => <Removal network={network} close={close} />} />
          </span>
        )}
      </div>
      <Settings network={network} />
      <h2>Services</h2>
      {services.length === 0 ? (
        <p class="soft">No service is attached to this network.</p>
      ) : (
        <Table
          heads={["Name", "Tasks", "Virtual IP", "Published ports", "Also on"]}
          rows={services}
          row={(service) => (
            <tr key={service.id}>
              <td class="name">
                <a href={serviceAt(service.name)} data-row>
                  {service.name}
                </a>
              </td>
              <td>
                <ReplicaBar service={service} />
              </td>
              <td class="mono">{service.networks.find(({ id }) => id === network.id)?.vip}</td>
              <td class="ports">
                {service.ports.map((port) => (
                  <Port key={`${port.protocol}${port.published}`} port={port} host={host} />
                ))}
              </td>
              <td>
                {service.networks.some(({ id }) => id !== network.id) && <span class="narrow soft">also on </span>}
                {service.networks
                  .filter(({ id }) => id !== network.id)
                  .map(({ id, name }) => (
                    <a key={id} class="other" href={networkAt(name)}>
                      {name}
                    </a>
                  ))}
              </td>
            </tr>
          )}
        />
      )}
      <OnNodes id={network.id} running={services.reduce((sum, { running }) => sum + running, 0)} />
      {!network.ingress && <FlowGraph network={network.name} />}
      {!network.ingress && <PolicyCheck to="" />}
    </>
  );
}

function Settings({ network }: { readonly network: NetworkRow }) {
  const { value } = useQuietApi<NetworkOptions>(`/api/networks/${network.id}/options`, 0, ONCE);
  const encrypted = value?.options.encrypted;
  return (
    <dl class="facts">
      <dt>Subnets</dt>
      <dd class="mono">{network.subnets.join(", ")}</dd>
      <dt>VXLAN ID</dt>
      <dd>{network.vni}</dd>
      <dt>Encryption</dt>
      <dd>{value && (encrypted === undefined ? "none" : encrypted === "wireguard" ? "WireGuard" : "IPsec")}</dd>
      <dt>Open to</dt>
      <dd>
        {network.attachable ? "services and standalone containers" : "services only"}
        {network.internal && "; internal, with no route to the outside"}
      </dd>
      {network.stack && (
        <>
          <dt>Stack</dt>
          <dd>
            <a href={stackAt(network.stack)}>{network.stack}</a>
          </dd>
        </>
      )}
      {Object.entries(value?.labels ?? {})
        .filter(([label]) => label !== "com.docker.stack.namespace")
        .map(([label, text]) => (
          <>
            <dt>Label</dt>
            <dd>
              <code>
                {label}={text}
              </code>{" "}
              {explainLabel(label, text)}
            </dd>
          </>
        ))}
    </dl>
  );
}

/** A node has the network only while one of its containers uses it. */
function OnNodes({ id, running }: { readonly id: string; readonly running: number }) {
  const { value } = useQuietApi<Hosts>("/api/networks/state", `${running}/${useNodeStates()}`);
  if (!value) return null;
  const nodes = value.hosts
    .map((host) => ({ ...host, network: host.networks?.find((one) => one.id === id) }))
    .filter(({ error, network }) => error || network)
    .sort(byName);
  return (
    <>
      <h2>Nodes</h2>
      {nodes.length === 0 ? (
        <p class="soft">No node has a container on this network.</p>
      ) : (
        <Table
          heads={["Name", "State", "Endpoints", "MTU"]}
          rows={nodes}
          row={({ id: node, name, network, error }) => (
            <tr key={node}>
              <td class="name">
                <a href={nodeAt(node)}>{name}</a>
              </td>
              <td class={network ? (network.differences > 0 ? "bad" : "good") : "soft"}>
                {network?.differences
                  ? `${count(network.differences, "difference")}, being repaired`
                  : (error ?? "in sync")}
              </td>
              <td>{network && `${network.here} here, ${network.elsewhere} on other nodes`}</td>
              <td>
                {network?.mtu && <span class="narrow">MTU </span>}
                {network?.mtu}
              </td>
            </tr>
          )}
        />
      )}
      {value.left > 0 && <p class="soft">{count(value.left, "more node was", "more nodes were")} not queried.</p>}
    </>
  );
}

function Removal({ network: { id, name }, close }: { readonly network: NetworkRow; readonly close: () => void }) {
  const { value: users, error } = useApi<readonly string[]>(`/api/networks/${id}/users`, 0, ONCE);
  const run = async () => {
    await apiRequest(`/api/networks/${id}/remove`, {});
    navigate("/networks");
  };
  return (
    <Action
      title={`Remove the network ${name}`}
      verb="Remove"
      run={run}
      close={close}
      danger={true}
      disabled={users?.length !== 0}
      command={`docker network rm ${shellWord(name)}`}
    >
      <Failure text={error} />
      <RemovalBlockers users={users} />
      {users?.length === 0 && <p>No service or container uses it.</p>}
    </Action>
  );
}
