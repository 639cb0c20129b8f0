/**
 * Carries gossip and its probes through WireGuard if either host is behind NAT (`plan/nat.ts`). Gossip knows only the
 * hosts' advertised addresses. They are translated here, and the sockets are in the WireGuard namespace, so neither the
 * host's routes nor its firewall are involved.
 */
import { createServer } from "node:net";
import { Mutex } from "../../base/async.ts";
import { messageOf } from "../../base/errors.ts";
import { dialTcp, GOSSIP_PORT, type TcpDialer } from "../../base/net/tcp-probe.ts";
import { openTransport, transportOn } from "../../gossip/gossip.ts";
import type { GossipStream, Transport } from "../../gossip/types.ts";
import { listeningSocketIn, tcpConnectIn, udpSocketIn } from "../../kernel/sockets/socket.ts";
import type { NetNs } from "../../kernel/types.ts";
import type { Core } from "../core.ts";
import { WIREGUARD_KEY, withoutRelay } from "../plan/wireguard.ts";
import type { ClusterNetworking } from "../types.ts";
import { probeHost } from "./host-probes.ts";

/** Undefined unless some host is reached through the tunnel. */
function tunnelOf(core: Core) {
  const ns = core.namespaces.find(WIREGUARD_KEY)?.ns;
  const addresses = ns && core.discovered.wireguard()?.tunnelled;
  return addresses && { ns, ...addresses };
}

/** Returns where to send to the host with this advertised address. `ns` is undefined outside the tunnel. */
function routeTo(core: Core, host: string): { address: string; ns?: NetNs } {
  const tunnel = tunnelOf(core);
  const address = tunnel?.inside.get(host);
  return tunnel && address ? { address, ns: tunnel.ns } : { address: host };
}

/** Connects to hosts by their advertised addresses. */
export const hostDialer =
  (core: Core): TcpDialer =>
  (host, port) => {
    const { address, ns } = routeTo(core, host);
    return ns ? tcpConnectIn(ns, address, port) : dialTcp(address, port);
  };

/** `probeHost` for an advertised address. */
export function probeAdvertised(core: Core, host: string): Promise<boolean> {
  const { address, ns } = routeTo(core, host);
  return probeHost(address, core.clock, ns);
}

export class TunnelTransport implements Transport {
  readonly address: string;
  readonly port = GOSSIP_PORT;
  readonly #core: Core;
  /** A host behind NAT has none. */
  readonly #plain: Transport | undefined;
  #inside: { readonly ns: NetNs; readonly transport: Transport } | undefined;
  readonly #changes = new Mutex();
  #isClosed = false;
  #onPacket: Parameters<Transport["onPacket"]>[0] = () => {};
  #onStream: Parameters<Transport["onStream"]>[0] = (stream) => stream.close();

  static async open(core: Core, { bindAddress, isBehindNat }: ClusterNetworking): Promise<TunnelTransport> {
    const plain = isBehindNat ? undefined : await openTransport(bindAddress, GOSSIP_PORT, core.clock);
    return new TunnelTransport(core, bindAddress, plain);
  }

  private constructor(core: Core, address: string, plain: Transport | undefined) {
    this.#core = core;
    this.address = address;
    this.#plain = plain;
  }

  /** Opens or closes the sockets in the WireGuard namespace. */
  async follow(): Promise<void> {
    const core = this.#core;
    try {
      await this.#changes.run(async () => {
        const ns = this.#isClosed ? undefined : tunnelOf(core)?.ns;
        const last = this.#inside;
        if (ns === last?.ns) return;
        this.#inside = undefined;
        await last?.transport[Symbol.asyncDispose]();
        if (ns) this.#inside = { ns, transport: await this.#listenIn(ns) };
      });
    } catch (error) {
      core.log.warn("failed to listen for gossip inside WireGuard; retrying", { error: messageOf(error) });
    }
  }

  async #listenIn(ns: NetNs): Promise<Transport> {
    const core = this.#core;
    using undo = new DisposableStack();
    const udp = undo.adopt(await udpSocketIn(ns, "::", this.port), (socket) => socket.close());
    const server = createServer({ pauseOnConnect: true }).listen({ fd: listeningSocketIn(ns, "::", this.port).fd });
    undo.move();
    const dial: TcpDialer = (address, port) => tcpConnectIn(ns, address, port).setNoDelay();
    const transport = transportOn({ udp, server, dial }, core.clock);
    const senderOf = (address: string) => address && tunnelOf(core)?.outside.get(withoutRelay(address));
    transport.onPacket((packet, address, port) => {
      const sender = senderOf(address);
      if (sender) this.#onPacket(packet, sender, port);
    });
    transport.onStream((stream, address) => {
      const sender = senderOf(address);
      if (sender) this.#onStream(stream, sender);
      else stream.close();
    });
    return transport;
  }

  #wayTo(host: string): { transport: Transport | undefined; address: string } {
    const { address, ns } = routeTo(this.#core, host);
    return { transport: ns ? this.#inside?.transport : this.#plain, address };
  }

  send(host: string, port: number, packet: Uint8Array): void {
    const { transport, address } = this.#wayTo(host);
    transport?.send(address, port, packet);
  }

  async dial(host: string, port: number, timeoutMs: number): Promise<GossipStream> {
    const { transport, address } = this.#wayTo(host);
    if (!transport) throw new Error(`gossip: no WireGuard tunnel to ${host}`);
    return await transport.dial(address, port, timeoutMs);
  }

  onPacket(listener: Parameters<Transport["onPacket"]>[0]): void {
    this.#onPacket = listener;
    this.#plain?.onPacket(listener);
  }

  onStream(listener: Parameters<Transport["onStream"]>[0]): void {
    this.#onStream = listener;
    this.#plain?.onStream(listener);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isClosed = true;
    await Promise.all([this.#plain?.[Symbol.asyncDispose](), this.follow()]);
  }
}
