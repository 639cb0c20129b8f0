/**
 * Builds the `skein show` views from the network controller's state and this node's knowledge of the swarm. Read-only.
 */
import { release } from "node:os";
import { invalid, notFound } from "../../base/errors.ts";
import { formatHostPort } from "../../base/net/host-port.ts";
import type { NetworkInfo, PortInfo, ServiceInfo } from "../../network/inspect/types.ts";
import type { EngineContext } from "../../engine/context.ts";
import { controlIfAny } from "../../swarm/optional-control.ts";
import { statefulSlots } from "../../swarm/volumes/stateful-slots.ts";
import { VERSION } from "../../engine/version.ts";
import { volumeRecordsOf } from "../rows/service-data.ts";
import { hostnames, nodeRows, taskRows } from "./swarm.ts";
import type { NamedGossip, ShownNetwork, PortView, ServiceView, StatusView, Views } from "./types.ts";
import { hostProblems } from "../health/host-problems.ts";
import { problem, warningOf } from "../health/findings.ts";
import { currentFindings } from "../health/health.ts";
import { serviceStates } from "../health/swarm-findings.ts";
import { countServices } from "../rows/degraded.ts";

export function createViews(ctx: EngineContext): Views {
  const { view } = ctx.network;
  const startedAt = new Date(ctx.clock.now()).toISOString();
  const control = () => controlIfAny(ctx.swarm()?.node);

  function swarmPart(): StatusView["swarm"] {
    const local = ctx.swarm()?.node.local();
    const base = { state: local?.state ?? "inactive", nodeId: local?.nodeId ?? "", error: local?.error ?? "" };
    const managers = local?.remoteManagers.map(({ addr }) => addr) ?? [];
    if (!local || local.state === "inactive") {
      return { ...base, role: "none", address: "", dataPath: "", managers };
    }
    const manager = control();
    const host = local.dataPathAddr || local.nodeAddr;
    return {
      ...base,
      role: local.isManager ? (manager?.isLeader() ? "leader" : "manager") : "worker",
      address: local.nodeAddr,
      dataPath: formatHostPort({ host, port: local.dataPathPort }),
      managers,
      ...(manager && { nodes: nodeRows(manager) }),
    };
  }

  function withHosts({ networks, ...service }: ServiceInfo): ServiceView {
    const manager = control();
    const names = hostnames(manager);
    const backends = networks.flatMap((network) => network.backends);
    return {
      ...service,
      networks: networks.map((network) => ({
        ...network,
        backends: network.backends.map((backend) => ({ ...backend, hostname: names.get(backend.host) ?? "" })),
      })),
      ...(manager && {
        tasks: taskRows(manager, service.id, (task) =>
          backends.some((backend) => backend.state === "serving" && backend.task.endsWith(`.${task.id}`)),
        ),
      }),
    };
  }

  /**
   * Finds a service that is in no service table on this node: it has no networks, or none of its tasks is announced.
   */
  function unannounced(ref: string): ServiceInfo | undefined {
    const found = control()
      ?.services()
      .find((service) => service.id === ref || service.spec?.annotations?.name === ref);
    return found && { id: found.id, name: found.spec?.annotations?.name ?? "", networks: [], ports: [] };
  }

  return {
    async status() {
      const gossip = view.gossip();
      const count = (state: string) => gossip?.members.filter((member) => member.state === state).length ?? 0;
      const repairs = view.repairs();
      const networks = ctx.network.list();
      const differences = await view.differences();
      const status = {
        host: {
          name: ctx.hostname,
          version: VERSION,
          kernel: release(),
          startedAt,
          containers: {
            running: ctx.registry.all().filter(({ record }) => record.state.status === "running").length,
            total: ctx.registry.all().length,
          },
        },
        swarm: swarmPart(),
        ...(gossip && {
          gossip: {
            health: gossip.health,
            alive: count("alive"),
            suspect: count("suspect"),
            dead: count("dead"),
            keys: gossip.keys.length,
          },
        }),
        networks: {
          overlay: networks.filter(({ driver }) => driver === "overlay").length,
          local: networks.filter(({ scope }) => scope === "local").length,
          endpoints: networks.reduce((sum, { id }) => sum + ctx.network.endpoints(id).length, 0),
        },
        kernel: {
          namespaces: ctx.network.explain().length,
          differences,
          repairs: { total: repairs.total, byKind: repairs.byKind },
        },
        paths: ctx.network.paths().map(({ host, mtu, expected }) => ({ host, mtu: mtu ?? null, expected })),
        refusedTunnels: view.refusedTunnels(),
      };
      const own = await hostProblems(ctx);
      // Differences from the desired state are only informational: they are changes in progress, or are repaired within
      // 30 seconds.
      const drift = differences.map(({ namespace, differences }) =>
        problem("kernel-drift", { what: `${namespace} differs from the desired state: ${differences.join("; ")}` }),
      );
      const problems = [...own, ...drift];
      const notes = problems.flatMap(({ level, text }) => (level === "info" ? text : []));
      const manager = control();
      const services = manager && serviceStates(manager, volumeRecordsOf(manager), ctx.clock.now());
      const findings = currentFindings(ctx, own, services);
      const warnings = [...findings.map(warningOf), ...notes];
      return { ...status, ...(services && { services: countServices(services) }), findings, warnings, problems };
    },

    async networks() {
      return (await view.networks()).map(rowOf);
    },

    async network(ref) {
      const { id, name } = ctx.networks.get(ref);
      const found = (await view.networks()).find((network) => network.id === id);
      if (found) return found;
      throw notFound(`network ${name} is a swarm network that nothing on this node is connected to`);
    },

    gossip(): NamedGossip {
      const gossip = view.gossip();
      if (!gossip) throw notFound("this node is not in a swarm, so there is no gossip");
      const names = hostnames(control());
      return {
        ...gossip,
        members: gossip.members.map((member) => ({ ...member, hostname: names.get(member.address) ?? "" })),
      };
    },

    services: () => view.services().map(withHosts),

    service(ref) {
      const all = view.services();
      const found =
        all.find(({ id }) => id === ref) ??
        all.find(({ name }) => name === ref) ??
        unannounced(ref) ??
        all.find(({ id }) => id.startsWith(ref));
      if (!found) throw notFound(`service ${ref} not found on any network of this node`);
      const manager = control();
      const stored = manager?.service(found.id);
      return {
        ...withHosts(found),
        ...(manager && stored && { slots: statefulSlots(manager, [stored], []) }),
      };
    },

    ports(port): PortView[] {
      const wanted = port === undefined ? undefined : parsePort(port);
      const names = Object.fromEntries(hostnames(control()));
      const named = (look: PortInfo): PortView => {
        if (look.kind === "mesh") return { ...look, names };
        const name = ctx.registry.byId(look.container)?.record.name ?? "";
        return { ...look, names: { [look.container]: name.replace(/^\//, "") } };
      };
      return view
        .ports()
        .filter(
          ({ port: number, protocol }) =>
            !wanted || (number === wanted.port && (wanted.protocol === undefined || protocol === wanted.protocol)),
        )
        .map(named);
    },
  };
}

function rowOf(network: NetworkInfo): ShownNetwork {
  return {
    id: network.id,
    name: network.name,
    driver: network.driver,
    scope: network.scope,
    subnets: network.subnets.map(({ subnet }) => subnet),
    vnis: network.subnets.flatMap(({ vni }) => vni ?? []),
    ...(network.mtu !== undefined && { mtu: network.mtu }),
    here: network.here.length,
    elsewhere: network.elsewhere.length,
    hosts: network.hosts.length,
    differences: network.differences.length,
    repairs: network.repairs.length,
  };
}

function parsePort(text: string): { port: number; protocol: string | undefined } {
  const [, digits = "", protocol] = /^(\d{1,5})(?:\/(tcp|udp|sctp))?$/.exec(text) ?? [];
  const port = Number(digits);
  if (port < 1 || port > 65535)
    throw invalid(`invalid port ${text}: expected a number up to 65535, like 8080 or 53/udp`);
  return { port, protocol };
}
