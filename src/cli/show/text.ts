/** Renders the engine's views as text. All functions are pure; `now` is in milliseconds since the epoch. */

import { withoutWaitingMark } from "../../swarm/specs/start-order.ts";
import { count } from "../../base/text.ts";
import { ago } from "../../base/time/duration.ts";
import type { NamedGossip, PortView, ServiceView, ShownNetwork, StatusView } from "../../diagnostics/inspect/types.ts";
import { serviceCountsText } from "../../diagnostics/rows/degraded.ts";
import type { NatPath, NetworkInfo, RefusedTunnels } from "../../network/inspect/types.ts";
import { findingsText } from "../findings-text.ts";
import { slotsText } from "./slots.ts";
import { fields, indent, section, table } from "./table.ts";

const short = (id: string) => id.slice(0, 12);
const percent = (share: number) => `${Math.round(share * 100)} %`;
/** Formats an address with the host's name, if known. */
const hostLabel = (address: string, name: string | undefined) => (name ? `${name} (${address})` : address);

export function statusText(status: StatusView, now: number): string {
  const { host, swarm, gossip, networks, kernel, paths } = status;
  const repairs = Object.entries(kernel.repairs.byKind).map(([kind, times]) => `${times} ${kind}`);
  const open = kernel.differences.reduce((sum, entry) => sum + entry.differences.length, 0);
  const narrow = paths.filter(({ mtu, expected }) => mtu !== null && mtu < expected).length;
  return [
    fields([
      [
        "host",
        `${host.name}, Skein ${host.version}, up ${ago(now - Date.parse(host.startedAt))}, Linux ${host.kernel}`,
      ],
      ["containers", `${host.containers.running} running of ${host.containers.total}`],
      ["swarm", swarm.role === "none" ? swarm.state : `${swarm.state}, ${swarm.role}, node ${short(swarm.nodeId)}`],
      [
        "nodes",
        swarm.nodes && `${swarm.nodes.filter(({ state }) => state === "ready").length} of ${swarm.nodes.length} ready`,
      ],
      ["services", status.services && (status.services.total > 0 ? serviceCountsText(status.services) : "none")],
      ["address", swarm.address && `${swarm.address}, data path ${swarm.dataPath}`],
      ["managers", swarm.managers.join(", ")],
      [
        "gossip",
        gossip && `${gossip.alive} alive, ${gossip.suspect} suspect, ${gossip.dead} dead; ${count(gossip.keys, "key")}`,
      ],
      [
        "networks",
        `${networks.overlay} overlay, ${networks.local} local; ${count(networks.endpoints, "endpoint")} on this host`,
      ],
      ["tunnels", status.refusedTunnels && tunnelsText(status.refusedTunnels)],
      ["paths", paths.length > 0 ? `${count(paths.length, "host")}, ${narrow} with reduced MTU` : undefined],
      [
        "kernel",
        `${count(kernel.namespaces, "namespace")}, ${open === 0 ? "in sync" : count(open, "difference")}; ${count(kernel.repairs.total, "repair")} since startup${repairs.length > 0 ? ` (${repairs.join(", ")})` : ""}`,
      ],
    ]),
    swarm.nodes
      ? section(
          "nodes",
          ["HOSTNAME", "ADDRESS", "ROLE", "STATE", "AVAILABILITY", "ENGINE", "ID"],
          swarm.nodes.map((node) => [
            node.hostname,
            node.address,
            node.reachable === false ? `${node.role}, unreachable` : node.role,
            node.state,
            node.availability,
            node.engine,
            short(node.id),
          ]),
        )
      : "",
    `\n${problemsText(status)}`,
  ].join("");
}

function problemsText({ findings, problems }: StatusView): string {
  const notes = problems.flatMap(({ level, text }) => (level === "info" ? `Note: ${text}\n` : []));
  return [findingsText(findings), notes.join("")].filter(Boolean).join("\n");
}

function tunnelsText({ strangers, elsewhere }: RefusedTunnels): string | undefined {
  if (strangers + elsewhere === 0) return undefined;
  return `${count(strangers + elsewhere, "packet")} refused: ${strangers} from unknown hosts, ${elsewhere} on an unexpected interface`;
}

export function networksText(rows: readonly ShownNetwork[]): string {
  return table(
    ["NAME", "ID", "DRIVER", "SUBNET", "VNI", "MTU", "LOCAL", "REMOTE", "HOSTS", "KERNEL", "REPAIRS"],
    rows.map((row) => [
      row.name,
      short(row.id),
      row.driver,
      row.subnets.join(","),
      row.vnis.join(","),
      String(row.mtu ?? ""),
      String(row.here),
      row.driver === "overlay" ? String(row.elsewhere) : "",
      row.driver === "overlay" ? String(row.hosts) : "",
      row.driver !== "overlay" ? "" : row.differences === 0 ? "in sync" : count(row.differences, "difference"),
      row.driver === "overlay" ? String(row.repairs) : "",
    ]),
  );
}

function encryptionText({ mode, blocked, refused }: NonNullable<NetworkInfo["encryption"]>): string {
  const from = refused.from.map(({ host, packets }) => `${host} (${packets})`).join(", ");
  return `${mode.toUpperCase()}; plaintext: ${count(blocked, "packet")} not sent, ${refused.total} refused${from && `, recently from ${from}`}`;
}

const keysText = (keys: NetworkInfo["hosts"][number]["keys"]) =>
  keys ? `out ${keys.sends || "none"}, in ${keys.receives || "none yet"}` : "";

function natPathText(path: NatPath | undefined): string {
  if (path?.isLost) return "none replies";
  if (path?.relay) return `through the manager ${path.relay}`;
  return path?.endpoint ? `direct, to ${path.endpoint}` : "direct";
}

export function networkText(network: NetworkInfo, now: number): string {
  const hasNat = network.hosts.some(({ natPath }) => natPath);
  const subnets = network.subnets.map(
    ({ subnet, gateway, vni }) =>
      `${subnet}${gateway && ` gateway ${gateway}`}${vni === undefined ? "" : ` VNI ${vni}`}`,
  );
  const kind = [network.driver, network.scope, network.ingress && "ingress", network.internal && "internal"];
  return [
    fields([
      ["network", `${network.name}  ${network.id}`],
      ["kind", kind.filter(Boolean).join(", ")],
      ["subnet", subnets.join("; ")],
      ["mtu", network.mtu === undefined ? undefined : String(network.mtu)],
      ["encryption", network.encryption && encryptionText(network.encryption)],
      ["namespace", network.namespace],
      ["balancer", network.balancer],
      [
        "kernel",
        network.driver !== "overlay"
          ? undefined
          : network.differences.length === 0
            ? "in sync"
            : `out of sync: ${network.differences.join("; ")}`,
      ],
    ]),
    section(
      "hosts",
      [
        "ADDRESS",
        "NODE",
        "STATE",
        "TABLES",
        "ENDPOINTS",
        "PATH MTU",
        "ENGINE",
        ...(network.encryption ? ["KEYS"] : []),
        ...(hasNat ? ["PATH"] : []),
      ],
      network.hosts.map((host) => [
        host.address,
        host.node,
        host.self ? "this host" : host.state,
        host.self ? "" : host.synced ? "synced" : "not synced",
        String(host.endpoints),
        host.pathMtu === undefined
          ? ""
          : host.pathMtu === host.expectedMtu
            ? String(host.pathMtu)
            : `${host.pathMtu} of ${host.expectedMtu}`,
        host.skein ? "skein" : "docker",
        ...(network.encryption ? [keysText(host.keys)] : []),
        ...(hasNat ? [host.self ? "" : natPathText(host.natPath)] : []),
      ]),
    ),
    section(
      "local endpoints",
      ["NAME", "ADDRESS", "MAC", "LINK", "STATE", "SERVICE"],
      network.here.map((endpoint) => [
        endpoint.name,
        [endpoint.address, endpoint.address6].filter(Boolean).join(" "),
        endpoint.mac,
        endpoint.link,
        endpoint.kind === "container" ? endpoint.state : "balancer",
        endpoint.service,
      ]),
    ),
    section(
      "remote endpoints",
      ["NAME", "ADDRESS", "MAC", "HOST", "ANNOUNCED BY", "STATE", "NEIGHBOUR", "FDB"],
      network.elsewhere.map((endpoint) => [
        endpoint.name,
        endpoint.address,
        endpoint.mac,
        endpoint.host,
        `${endpoint.announcedBy.node}${endpoint.announcedBy.state === "alive" ? "" : ` (${endpoint.announcedBy.state})`}`,
        [endpoint.state, endpoint.doubted && "unconfirmed", endpoint.unused && `not used: ${endpoint.unused}`]
          .filter(Boolean)
          .join(", "),
        endpoint.neighbour,
        endpoint.fdb,
      ]),
    ),
    section(
      "links",
      ["NAME", "KIND", "MTU", "STATE", "CONNECTS TO"],
      network.links.map((link) => [
        link.name,
        link.kind,
        String(link.mtu ?? ""),
        link.state,
        network.here.find((endpoint) => endpoint.link === link.name)?.name ?? link.purpose,
      ]),
    ),
    section(
      "repairs",
      ["AGO", "WHAT"],
      network.repairs.map(({ at, difference }) => [ago(now - at), difference]),
    ),
  ].join("");
}

export function gossipText(gossip: NamedGossip): string {
  const list = (counts: Readonly<Record<string, number>>) =>
    Object.entries(counts)
      .map(([name, value]) => `${value} ${name}`)
      .join(", ");
  const keys = gossip.keys.map(({ id, lamportTime, use }) => `${id} (time ${lamportTime}, ${use})`);
  return [
    fields([
      ["node", gossip.name ?? "waiting for encryption keys"],
      ["address", `${gossip.address}:${gossip.port}`],
      ["responses", gossip.health > 0 ? "some are missing; this node may be overloaded or partitioned" : "on time"],
      ["keys", keys.join(", ")],
      ["queues", list(gossip.queues)],
      ["dropped", list(gossip.dropped) || "nothing"],
      ["counters", list(gossip.counters)],
    ]),
    section(
      "members",
      ["ADDRESS", "NODE", "HOSTNAME", "STATE", "SINCE", "INCARNATION", "NETWORKS", "ENGINE"],
      gossip.members.map((member) => [
        member.address,
        member.name,
        member.hostname,
        member.self ? "this host" : member.state,
        ago(member.sinceMs),
        String(member.incarnation),
        String(member.networks),
        member.skein ? "skein" : "docker",
      ]),
    ),
  ].join("");
}

export function servicesText(services: readonly ServiceView[]): string {
  return table(
    ["NAME", "ID", "NETWORKS", "VIP", "SERVING", "DRAINING", "SUSPENDED", "PORTS"],
    services.map((service) => {
      const best = service.networks.find(({ ingress }) => !ingress) ?? service.networks[0];
      const of = (state: string) => String(best?.backends.filter((backend) => backend.state === state).length ?? 0);
      return [
        service.name,
        short(service.id),
        service.networks.map(({ network }) => network).join(","),
        best?.vip || "dnsrr",
        of("serving"),
        of("draining"),
        of("suspended"),
        service.ports.map(portText).join(","),
      ];
    }),
  );
}

const balanceText = {
  local: "local: this host's tasks, or all tasks if it has no healthy one",
  client: "client: each client address gets one task",
};

const portText = (port: ServiceView["ports"][number]) => `${port.published}->${port.target}/${port.protocol}`;

export function serviceText(service: ServiceView): string {
  return [
    fields([
      ["service", `${service.name}  ${service.id}`],
      ["ports", service.ports.map(portText).join(", ")],
      ["balance", service.networks.flatMap(({ balance }) => (balance ? balanceText[balance] : []))[0]],
    ]),
    ...service.networks.map((network) =>
      section(
        `${network.network}: ${network.vip ? `VIP ${[network.vip, network.vip6].filter(Boolean).join(", ")}` : "no VIP, DNS round-robin"}`,
        ["TASK", "ADDRESS", "HOST", "STATE", "SHARE"],
        network.backends.map((backend) => [
          backend.task,
          backend.address,
          `${hostLabel(backend.host, backend.hostname)}${backend.here ? ", here" : ""}`,
          backend.state,
          network.vip ? percent(backend.share) : "",
        ]),
      ),
    ),
    service.networks.length === 0 ? "\nno backends on the networks of this node\n" : "",
    section(
      "tasks according to the managers",
      ["TASK", "NODE", "STATE", "BACKEND HERE", "MESSAGE"],
      (service.tasks ?? []).map((task) => [
        task.name,
        task.node,
        task.state,
        task.announced ? "yes" : "no",
        withoutWaitingMark(task.message),
      ]),
    ),
    service.slots?.length ? `\ndata\n${indent(slotsText(service.slots))}` : "",
  ].join("");
}

export function portsText(ports: readonly PortView[]): string {
  return table(
    ["PORT", "ADDRESS", "KIND", "OWNER", "TARGET", "BACKENDS"],
    ports.map((port) => [
      `${port.port}/${port.protocol}`,
      atText(port.addresses, "all addresses", ","),
      port.kind === "mesh" ? "routing mesh" : "container",
      port.kind === "mesh" ? port.services.join(",") : (port.names[port.container] ?? short(port.container)),
      port.kind === "mesh" ? port.target.join(",") : String(port.target),
      port.kind === "mesh" ? String(port.backends.filter(({ share }) => share > 0).length) : port.address,
    ]),
  );
}

const atText = (addresses: readonly string[] | undefined, all: string, separator: string): string =>
  addresses === undefined ? all : addresses.join(separator) || "no address";

/** Renders one published port, with the path of a connection to it. */
export function onePortText(port: PortView): string {
  const at = atText(port.addresses, "every address of this host", ", ");
  if (port.kind === "container") {
    const name = port.names[port.container] ?? short(port.container);
    return [
      fields([["port", `${port.port}/${port.protocol} at ${at}: container ${name}`]]),
      "\npath\n",
      indent(
        fields([
          ["host", `DNAT to ${port.address}:${port.target}`],
          [name, "receives the connection; the client address is preserved"],
        ]),
      ),
    ].join("");
  }
  const serving = port.backends.filter(({ share }) => share > 0);
  const hidden = serving.filter(({ keepsClientAddress }) => !keepsClientAddress).length;
  const oneOf = `one of ${count(serving.length, "task")}, chosen ${port.balance === "client" ? "by the client's address" : "at random"}`;
  return [
    fields([
      ["port", `${port.port}/${port.protocol} at ${at}: routing mesh, ${port.services.join(", ")}`],
      ["policy", port.policy === "local" ? "local: only tasks on this host receive connections" : undefined],
      ["balance", port.balance && balanceText[port.balance]],
      ["proxy", port.proxy ? "tasks receive the client address through the PROXY protocol" : undefined],
    ]),
    "\npath\n",
    ...(port.entry.ingressVeth
      ? [
          `  host          DNAT to ${oneOf}, out of ${port.entry.ingressVeth}\n`,
          `                (clients on this host's loopback and in its containers: as below, through ingress_sbox)\n`,
        ]
      : []),
    `  host          DNAT to ${port.entry.gateway}, over docker_gwbridge\n`,
    `  ingress_sbox  DNAT to ${oneOf}${serving.length === 0 ? ": refused" : ""}\n`,
    `  task          port ${port.port} redirected to ${port.target.join(" or ")}\n`,
    `  reply         ${hidden === 0 ? "through this host; the client address is preserved" : `${hidden} of them see ${port.entry.ingress} instead of the client address: their node runs Docker Engine, or the service has skein.mesh=masquerade`}\n`,
    section(
      "backends",
      ["TASK", "ADDRESS", "HOST", "STATE", "SHARE", "CLIENT ADDRESS"],
      port.backends.map((backend) => [
        backend.task,
        backend.address,
        `${hostLabel(backend.host, port.names[backend.host])}${backend.here ? ", here" : ""}`,
        backend.state,
        percent(backend.share),
        backend.share === 0 ? "" : backend.keepsClientAddress ? "preserved" : "masqueraded",
      ]),
    ),
  ].join("");
}
