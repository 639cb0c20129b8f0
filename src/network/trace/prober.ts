/** Implements this host's steps of a trace. `src/diagnostics/trace` directs them. Start reading here. */
import { randomUUID } from "node:crypto";
import { notFound, unavailable } from "../../base/errors.ts";
import { canonicalIp, plainIp } from "../../base/net/address.ts";
import { readFileIfAny } from "../../base/storage/file.ts";
import type { Core } from "../core.ts";
import { ingressOf } from "../datapath/balancer-state.ts";
import type { Datapath } from "../datapath/datapath.ts";
import type { NetworkEncryption } from "../datapath/encryption.ts";
import type { SandboxDns } from "../dns/sandbox-dns.ts";
import { encryptionOf, parseOverlay, underlayMtu } from "../drivers/overlay.ts";
import type { NetworkView, PortInfo } from "../inspect/types.ts";
import { egressRoute, gatewayOf } from "../plan/inputs.ts";
import { INGRESS_SANDBOX_ID, type NetworkState, type SandboxState } from "../state.ts";
import { lookUpName, type NameLookup } from "./name-lookup.ts";
import { observe, type ProbeObserver } from "./observer.ts";
import { measureSize } from "./packet-size.ts";
import { namespaceKeyOf, openNamespace, sandboxAt } from "./places.ts";
import { choiceOf, planWays, unknownPath } from "./plan.ts";
import { HOST_PLACE, type TraceProber, type TracedHost, type TracedNetwork, type TracedPort } from "./protocol.ts";
import { sendProbe } from "./sender.ts";

/** A watch ends after this time if its trace is abandoned. It must outlast the trace's last probe. */
const SESSION_MS = 45_000;
const MAX_SESSIONS = 64;

export interface ProberParts {
  readonly core: Core;
  readonly names: SandboxDns;
  readonly datapath: Datapath;
  readonly encryption: NetworkEncryption;
}

export function createProber(
  parts: ProberParts,
  view: Pick<NetworkView, "networks" | "services" | "ports">,
  hostname: () => string,
): TraceProber {
  const { core, names, datapath } = parts;
  const { clock } = core;
  const sessions = new Map<string, { readonly observer: ProbeObserver; readonly end: () => void }>();
  const open = (place: string) => openNamespace(core, namespaceKeyOf(core, place));

  const thisHost = (): TracedHost => ({
    name: hostname(),
    dataPath: core.cluster?.dataPathAddress ?? "",
    dataPathPort: core.cluster?.dataPathPort ?? 0,
    addresses: hostAddresses(core),
  });

  async function resolve(sandbox: SandboxState | undefined, place: string, name: string, signal: AbortSignal) {
    const address = canonicalIp(name);
    if (address || name === "") {
      return { lookup: "found", servers: [], addresses: address ? [address] : [], by: "" } satisfies NameLookup;
    }
    const read = (path: string) => readFileIfAny(path) ?? "";
    const files = sandbox ? names.files(sandbox) : { hosts: read("/etc/hosts"), resolvConf: read("/etc/resolv.conf") };
    using ns = open(place);
    const found = await lookUpName(ns, name, files, clock, signal);
    // A UDP response holds only some of a large service's tasks.
    const all = sandbox && found.by !== "/etc/hosts" ? names.lookup(sandbox.id, name) : undefined;
    return all?.length ? { ...found, addresses: all } : found;
  }

  return {
    async plan({ place, from, to, hosts }, signal) {
      const sandbox = sandboxAt(core, place);
      const { lookup, servers, addresses, by } = await resolve(sandbox, place, to, signal);
      const host = thisHost();
      const steps = by === "" ? [] : [{ where: from, what: `${by}: ${to} is ${addresses.join(", ")}`, ok: true }];
      const common = { host, lookup, servers };
      if (!sandbox?.path) {
        if (sandbox) steps.push({ where: from, what: "uses the host network: the host's routes apply", ok: true });
        const ways = addresses.map((address) => ({ ...unknownPath, address, share: 1 / addresses.length }));
        return { ...common, place: HOST_PLACE, networks: [], vip: "", service: "", steps, ways };
      }
      const out = egressRoute(core.world, sandbox)?.endpoint;
      const through = out && core.networks.get(out.networkId);
      const planned = planWays(addresses, {
        sandbox,
        from,
        hostname: host.name,
        hosts,
        networks: addresses.length > 0 ? await view.networks() : [],
        services: view.services(),
        atConnect: (vip) => datapath.atConnect?.translates(sandbox.id, vip) ?? false,
        wayOut: out && through && { gateway: gatewayOf(through, 4), ifName: out.ifName, network: through.spec.name },
      });
      const networks = sandbox.endpoints.flatMap(({ networkId, role }) => {
        const network = core.networks.get(networkId);
        return network && role === "user" && !network.spec.ingress ? [describeNetwork(core, network)] : [];
      });
      return { ...common, ...planned, place: sandbox.id, networks, steps: [...steps, ...planned.steps] };
    },

    async ports({ name, port, protocol }) {
      const ports = view.ports().filter((one) => one.protocol === protocol && (port === 0 || one.port === port));
      const all = ports.map((one) => describePort(core, one));
      return { host: thisHost(), ports: all.filter(({ owner }) => name === "" || owner === name) };
    },

    async watch(request) {
      if (sessions.size >= MAX_SESSIONS) throw unavailable(`${MAX_SESSIONS} other traces are running`);
      const session = randomUUID();
      const observer = await observe(parts, request);
      const end = () => {
        cancel();
        sessions.delete(session);
        observer[Symbol.dispose]();
      };
      const cancel = clock.after(SESSION_MS, end);
      sessions.set(session, { observer, end });
      return { session, missing: observer.missing };
    },

    send: ({ token, probes, timeoutMs }, signal) =>
      Promise.all(
        probes.map(async (probe) => {
          using ns = open(probe.place);
          return await sendProbe(ns, probe, { token, timeoutMs, clock, signal });
        }),
      ),

    async collect({ session, addresses }) {
      const found = sessions.get(session);
      if (!found) throw notFound("the watch has ended: it timed out, or the daemon restarted");
      try {
        return found.observer.report(addresses);
      } finally {
        found.end();
      }
    },

    async measure({ place, address }, signal) {
      using ns = open(place);
      return await measureSize(ns, address, clock, signal);
    },
  };
}

/** The host's addresses, those of its own interfaces before those of Skein's bridges. */
function hostAddresses({ namespaces: { host } }: Core): string[] {
  const planned = new Set(host.plans.applied?.addrs.map(({ address }) => address));
  const all = host.rtnl.addrs().flatMap(({ address, scope }) => (scope === "global" ? [address] : []));
  return all.sort((a, b) => Number(planned.has(a)) - Number(planned.has(b)));
}

function describeNetwork(core: Core, { spec }: NetworkState): TracedNetwork {
  const { id, name, driver, internal } = spec;
  if (driver !== "overlay") return { id, name, driver, internal, encryption: "none", overhead: 0 };
  const overhead = underlayMtu(spec, core.world) - parseOverlay(spec, core.world).mtu;
  return { id, name, driver, internal, encryption: encryptionOf(spec), overhead };
}

function describePort(core: Core, info: PortInfo): TracedPort {
  if (info.kind === "container") {
    const { port, container, address, target } = info;
    const endpoints = core.sandboxes.get(container)?.endpoints ?? [];
    const owner = endpoints.find(({ role }) => role === "user")?.name ?? container.slice(0, 12);
    const isEverywhere = info.addresses.some((one) => one === "0.0.0.0" || one === "::");
    const addresses = isEverywhere ? undefined : info.addresses.map((one) => `${one}/${one.includes(":") ? 128 : 32}`);
    const ways = [{ ...unknownPath, address: plainIp(address), share: 1, name: owner, place: container, port: target }];
    return {
      port,
      owner,
      isMesh: false,
      addresses,
      proxied: false,
      choice: "",
      balancer: "",
      network: undefined,
      ways,
    };
  }
  const ingress = ingressOf(core.world);
  const network = ingress && describeNetwork(core, ingress);
  return {
    port: info.port,
    owner: info.services[0] ?? "",
    isMesh: true,
    addresses: info.addresses && [...info.addresses],
    proxied: info.proxy,
    choice: choiceOf(info.balance),
    balancer: INGRESS_SANDBOX_ID,
    network,
    ways: info.backends
      .filter(({ share }) => share > 0)
      .map(({ address, share, task, host, here }) => ({
        ...unknownPath,
        address,
        share,
        name: task,
        network: network?.id ?? "",
        port: info.target[0] ?? 0,
        place: `${network?.id}/${address}`,
        host: here ? "" : host,
      })),
  };
}
