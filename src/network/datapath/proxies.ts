/**
 * Manages the PROXY protocol on this host: listeners for local tasks whose ports use it (`proxy.ts`), and routes to
 * such tasks on any host for clients whose address the mesh cannot preserve.
 */
import { randomInt } from "node:crypto";
import { plainIp } from "../../base/net/address.ts";
import { hasRelayPort, relayPortOf } from "../../base/net/relay-port.ts";
import { duplicate } from "../../kernel/sockets/epoll.ts";
import type { MeshPort } from "../balancer/types.ts";
import type { Core } from "../core.ts";
import { INGRESS_SANDBOX_ID, type SandboxState, sandboxKey } from "../state.ts";
import { proxyHeader } from "../userland-proxy/proxy-protocol.ts";
import type { ProxyEndpoint, ProxyTarget } from "../userland-proxy/types.ts";
import { stickyMeshTask } from "./balance.ts";
import { openProxy, type ProxiedPort } from "./proxy.ts";

export class Proxies {
  readonly #core: Core;
  /** The open proxies, keyed by sandbox ID and then by published port. */
  readonly #open = new Map<string, Map<number, ProxiedPort>>();

  constructor(core: Core) {
    this.#core = core;
  }

  /**
   * Opens the sandbox's missing proxies. Must run before its tables point to them and before the endpoint is announced.
   */
  async ensure(sandbox: SandboxState): Promise<void> {
    for (const endpoint of sandbox.endpoints) {
      const { service } = endpoint;
      if (!service || !(service.ingressPorts.some(({ proxy }) => proxy) || hasRelayPort(service.ingressPorts)))
        continue;
      const ingressPorts = [];
      for (const port of service.ingressPorts) {
        const wants = port.proxy && port.protocol === "tcp";
        const proxied = wants ? await this.#ensure(sandbox.id, plainIp(endpoint.ipv4), port) : undefined;
        const acceptProxyPort = port.proxy ? proxied?.acceptProxyPort : relayPortOf(port);
        ingressPorts.push(acceptProxyPort === undefined ? port : { ...port, acceptProxyPort });
      }
      endpoint.service = { ...service, ingressPorts };
    }
  }

  async #ensure(
    sandboxId: string,
    address: string,
    { publishedPort, targetPort }: { readonly publishedPort: number; readonly targetPort: number },
  ): Promise<ProxiedPort | undefined> {
    const { ns } = this.#core.namespaces.get(sandboxKey(sandboxId));
    const ofSandbox = this.#open.get(sandboxId) ?? new Map<number, ProxiedPort>();
    this.#open.set(sandboxId, ofSandbox);
    const known = ofSandbox.get(publishedPort);
    if (known || !ns) return known;
    const log = this.#core.log.with({ sandbox: sandboxId.slice(0, 12) });
    const opened = openProxy({ ns, address, publishedPort, targetPort, log });
    ofSandbox.set(publishedPort, opened);
    return opened;
  }

  /** Returns the proxy's port in the sandbox for a published port, if it has a proxy. */
  port(sandboxId: string, publishedPort: number): number | undefined {
    return this.#open.get(sandboxId)?.get(publishedPort)?.port;
  }

  /**
   * Returns a route from a client of this host straight to one of the port's tasks, if they expect a PROXY header or
   * the port has client affinity. Otherwise the client takes the mesh's ordinary path.
   */
  routeOf(port: MeshPort | undefined, client: ProxyEndpoint, at: ProxyEndpoint): ProxyTarget | undefined {
    const tasks = port?.backends.filter(({ acceptProxyPort }) => acceptProxyPort !== undefined) ?? [];
    const { ns } = this.#core.namespaces.find(sandboxKey(INGRESS_SANDBOX_ID)) ?? { ns: undefined };
    if (!ns || !port) return undefined;
    const sticky = stickyMeshTask(this.#core.world, port, client.address);
    const candidates = sticky ? port.backends.filter(({ address }) => address === sticky.address) : tasks;
    const task = candidates.length > 0 ? candidates[randomInt(candidates.length)] : undefined;
    if (!task) return undefined;
    const { address, acceptProxyPort } = task;
    if (acceptProxyPort === undefined) return { ns: duplicate(ns.fd), address, port: port.publishedPort };
    return { ns: duplicate(ns.fd), address, port: acceptProxyPort, preface: proxyHeader(client, at) };
  }

  stop(sandboxId: string): void {
    for (const proxied of this.#open.get(sandboxId)?.values() ?? []) proxied[Symbol.dispose]();
    this.#open.delete(sandboxId);
  }

  close(): void {
    for (const id of [...this.#open.keys()]) this.stop(id);
  }
}
