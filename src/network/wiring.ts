/**
 * Assembles the network module's components. Many depend on each other, so they are linked by callbacks that run only
 * after all of them exist.
 */
import { messageOf } from "../base/errors.ts";
import { readSysctl } from "../kernel/sysctl.ts";
import { isUserChainIntact, relayedScript, userChainScript } from "./balancer/user-chain.ts";
import type { Core } from "./core.ts";
import { ingressOf, reachOf } from "./datapath/balancer-state.ts";
import { Datapath } from "./datapath/datapath.ts";
import { NetworkEncryption } from "./datapath/encryption.ts";
import { HostPorts } from "./datapath/host-ports.ts";
import { Proxies } from "./datapath/proxies.ts";
import { WireguardTunnels } from "./datapath/wireguard.ts";
import { Acknowledgements } from "./discovery/acknowledgements.ts";
import { GossipCluster } from "./discovery/cluster.ts";
import { HostLiveness } from "./discovery/liveness.ts";
import { SandboxDns } from "./dns/sandbox-dns.ts";
import { FlowRecorder } from "./flows/recorder.ts";
import { SiblingDevices } from "./maintenance/sibling-devices.ts";
import { DefaultBridgeSettings } from "./networks/default-bridge.ts";
import { NetworkLifecycle } from "./networks/networks.ts";
import { Overlays } from "./networks/overlays.ts";
import { DataPaths } from "./paths/data-paths.ts";
import { neighbourSysctls } from "./plan/host.ts";
import { EndpointLifecycle } from "./endpoint-lifecycle.ts";
import { PolicyEnforcer } from "./policy/enforcer.ts";
import { OutsideNames } from "./policy/outside-names.ts";
import { Propagation } from "./propagation.ts";
import { GratuitousArp } from "./sandboxes/gratuitous-arp.ts";
import { Neighbours } from "./sandboxes/neighbours.ts";
import { Sandboxes } from "./sandboxes/sandboxes.ts";
import { capabilityTrials } from "./support/capabilities.ts";
import { Traffic } from "./traffic/traffic.ts";
import { ConntrackUsage, tablesOf } from "./maintenance/conntrack-usage.ts";
import { Firewalld, firewallCmd, firewalldTable } from "./maintenance/firewalld.ts";
import { PathMtu } from "./maintenance/path-mtu.ts";
import { Repairs } from "./maintenance/repairs.ts";
import { PeriodicResync } from "./maintenance/resync.ts";
import { View } from "./inspect/view.ts";

/** The components that the controller delegates to. */
export type Parts = ReturnType<typeof assembleParts>;

export function assembleParts(core: Core) {
  core.missing = core.options.missing ?? capabilityTrials();
  const ports: HostPorts = new HostPorts({
    reach: (owner) => ({
      ...reachOf(core.world, owner),
      ...(!core.sandboxes.has(owner) && {
        routeOf: (port, client, at) => proxies.routeOf(datapath.meshPort(port), client, at),
        datagramRouteOf: (port, client) => datapath.datagramRoute(port, client),
      }),
    }),
    relaying: (relayed, which) => core.runOnHost(relayedScript(relayed, which)),
    hostAddresses: () => core.namespaces.host.rtnl.addrs(),
    log: core.log,
  });
  const networks = new NetworkLifecycle(core);
  const defaultBridge = new DefaultBridgeSettings(core, networks);
  const neighbours = new Neighbours(core);
  const advertiser = new GratuitousArp(core);
  const tables = new ConntrackUsage({ clock: core.clock, log: core.log, read: () => tablesOf(core) });
  const cluster = new GossipCluster(
    core,
    (networkId, changed) => {
      dataPaths.changed();
      propagation.changed(networkId, ...changed).catch((error) =>
        core.log.error("failed to update DNS and load balancers after a network change", {
          error: messageOf(error),
        }),
      );
    },
    () => propagation.hostsChanged(),
  );
  const outsideNames = new OutsideNames(core);
  const names = new SandboxDns(core, cluster, outsideNames);
  outsideNames.onConfirmed = () => names.publish();
  const policy = new PolicyEnforcer(core, cluster, names, outsideNames);
  const flows = new FlowRecorder(core, outsideNames);
  const proxies = new Proxies(core);
  const wireguard = new WireguardTunnels(core, () => cluster.followTunnel());
  const encryption = new NetworkEncryption(core, cluster, wireguard);
  const datapath: Datapath = new Datapath(core, cluster, names, ports, proxies);
  const sandboxes: Sandboxes = new Sandboxes(core, ports, {
    admit: (sandbox, network) => {
      if (sandbox.kind === "container" && network.spec.ingress) core.require("mesh");
      policy.admit(sandbox, network);
    },
    prepareOverlay: (network) => overlays.ensure(network),
    gatewayBridge: () => networks.ensureGatewayBridge(),
    joining: (sandbox) => presence.serve(sandbox),
    joined: async (sandbox, endpoint) => {
      if (endpoint.role === "lb") dataPaths.changed();
      await presence.joined(sandbox, endpoint);
      await policy.joined(sandbox, endpoint);
    },
    leaving: (sandbox, endpoint) => {
      flows.readOf(sandbox);
      if (sandbox.kind !== "container") dataPaths.left(endpoint.networkId);
      presence.leaving(endpoint);
    },
    left: (sandbox, endpoint) => {
      if (!core.sandboxes.has(sandbox.id)) datapath.atConnect?.forget(sandbox.id);
      presence.left(sandbox, endpoint);
    },
    sandboxGone: (sandbox) => presence.sandboxGone(sandbox),
  });
  const pathMtu = new PathMtu(
    core,
    () => cluster.hosts(),
    (host) => wireguard.publicAddressOf(host),
  );
  const siblingDevices = new SiblingDevices(core);
  const dataPaths = new DataPaths(core, cluster);
  const overlays = new Overlays(core, networks, sandboxes, cluster);
  const acknowledgements = new Acknowledgements({
    clock: core.clock,
    log: core.log,
    gossip: () => cluster.gossip,
    isOurs: (peer) => cluster.entryNodes().has(peer),
    standing: (networkId, endpointId) => propagation.standing(networkId, endpointId),
  });
  const liveness = new HostLiveness(() => cluster.gossip);
  const propagation = new Propagation({
    core,
    cluster,
    datapath,
    encryption,
    names,
    neighbours,
    pathMtu,
    applied: (networkId) => acknowledgements.applied(networkId),
  });
  const presence = new EndpointLifecycle({
    core,
    cluster,
    propagation,
    names,
    neighbours,
    advertiser,
    proxies,
    sandbox: (id) => sandboxes.get(id),
    emptied: (networkId) => overlays.removeIfVanished(networkId),
  });
  const traffic = new Traffic(core, (networkId) => cluster.participants(networkId));
  const repairs = new Repairs();
  const periodicResync = new PeriodicResync({
    core,
    repairs,
    before: () => compareAll(),
    look: () => {
      names.followHost();
      datapath.hostRules.poll().catch((error) =>
        core.log.error("failed to adapt the routing mesh to the host's firewall; the periodic resync will retry", {
          error: messageOf(error),
        }),
      );
    },
    repin: (which) => overlays.repin(which),
    after: () => {
      void defaultBridge.apply();
      for (const { spec } of core.networks.values()) if (spec.driver === "overlay") neighbours.follow(spec.id, true);
    },
  });
  const firewalld = new Firewalld({
    run: firewallCmd,
    table: () => firewalldTable(core.namespaces.host.nft),
    log: core.log,
  });
  core.sandboxSettled = (id) => datapath.sandboxSettled(id);
  core.tablesRepaired = (key) => {
    policy.repaired(key);
    // After `nft flush ruleset` the ports are open again, so the operator's rules must apply again too.
    if (key === "host") ensureUserChain(core, ports);
  };
  core.hostSettled = async (touched) => {
    const devices = core.namespaces.host.plans.settled?.forwardAccepts;
    const joined = devices && firewalld.follow(devices, touched);
    // Wait for firewalld only after the daemon's own changes, because a new network's first container needs the bridge
    // to be in its zone. Daemon startup in particular must not wait.
    if (!touched) await joined;
  };
  const view = new View({
    core,
    cluster,
    datapath,
    paths: pathMtu.paths,
    repairs,
    names,
    encryption,
    tables,
    acknowledgements,
  });
  core.events.on((event) => {
    if (event.kind !== "destroy") return;
    propagation.forget(event.network.id);
    advertiser.forget(event.network.id);
  });
  const sysctls = neighbourSysctls((key) => {
    try {
      return Number(readSysctl(key));
    } catch {
      // These sysctls exist only in the initial namespace.
      return undefined;
    }
  });
  core.discovered = {
    remotePeers: (networkId) => cluster.remotePeers(networkId),
    sandboxExtras: (sandbox) => {
      const extras = datapath.sandboxExtras(sandbox);
      const counting = traffic.tablesOf(sandbox);
      return counting.length === 0 ? extras : { ...extras, tables: [...extras.tables, ...counting] };
    },
    overlayTables: (network) => flows.overlayTables(network, policy.overlayTables(network)),
    hostTables: () => [
      ...datapath.hostTables(),
      ...flows.hostTables(policy.hostTables()),
      ...[encryption.table() ?? []].flat(),
    ],
    hostSysctls: () => ({ ...sysctls, ...datapath.hostSysctls() }),
    hostIpsec: () => encryption.plan(),
    wireguard: () => wireguard.world(),
  };

  /** Resyncs the plans' inputs, and everything that no plan covers, with their sources. */
  async function compareAll(): Promise<void> {
    core.readHostSettings();
    ensureUserChain(core, ports);
    for (const networkId of cluster.resync()) {
      const network = core.networks.get(networkId);
      void names.changed(networkId);
      dataPaths.changed();
      if (network) datapath.changed(network);
    }
    const ingress = ingressOf(core.world);
    if (ingress) await datapath.prepare(ingress);
    await networks.sweepUnused();
    datapath.reserve();
    ports.followAddresses();
    await encryption.renew();
    await wireguard.follow();
    await pathMtu.follow();
    await siblingDevices.follow();
  }

  return {
    acknowledgements,
    advertiser,
    cluster,
    datapath,
    encryption,
    liveness,
    names,
    networks,
    defaultBridge,
    overlays,
    pathMtu,
    dataPaths,
    firewalld,
    flows,
    outsideNames,
    policy,
    ports,
    presence,
    propagation,
    proxies,
    sandboxes,
    siblingDevices,
    tables,
    traffic,
    periodicResync,
    view,
    wireguard,
  };
}

/** Creates the operator's chain if it or a jump to it is missing. */
export function ensureUserChain(core: Core, ports: HostPorts): void {
  const listed = core.namespaces.host.nft.list("table inet operator");
  if (!isUserChainIntact(listed)) core.runOnHost(userChainScript(ports.relayed()));
}
