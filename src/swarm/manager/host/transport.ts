/** A manager's certificate, and the port and outgoing connections that use it. */
import type { Channel } from "../../../base/grpc/grpc.ts";
import { formatHostPort } from "../../../base/net/host-port.ts";
import { sleep } from "../../../base/time/clock.ts";
import { MANAGER_OU } from "../../ca/certificates.ts";
import { type NodeCredentials, readCredentials } from "../../ca/files.ts";
import type { nodeConnection } from "../../ca/transport.ts";
import type { ProbeLink } from "../membership/leadership/probes.ts";
import { healthProbe } from "../membership/leadership/store-health.ts";
import type { Authorizer } from "../common/auth.ts";
import type { openPort, Port, PortOptions } from "./grpc-services.ts";
import { splitAddress } from "../serving/server/server.ts";
import type { ManagerOptions } from "../types.ts";

/** Time to flush the last messages to nodes. */
const FLUSH_MS = 50;
/** Time for a removed node to receive the removal of its tasks before it is disconnected. */
const REMOVED_MS = 500;

export interface NetworkDependencies {
  readonly openPort: typeof openPort;
  readonly connect: typeof nodeConnection;
}

type Options = Pick<ManagerOptions, "stateDir" | "listenAddr" | "advertiseAddr" | "clock" | "log">;
type Served = Omit<PortOptions, keyof Options | "addr" | "credentials">;

export class ManagerTransport {
  readonly #options: Options;
  readonly #network: NetworkDependencies;
  #credentials: NodeCredentials;
  #port: Port | undefined;

  constructor(options: Options, credentials: NodeCredentials, network: NetworkDependencies) {
    this.#options = options;
    this.#credentials = credentials;
    this.#network = network;
  }

  /** The credentials as last read from disk. */
  get credentials(): NodeCredentials {
    return this.#credentials;
  }

  /** Undefined until the port is open. */
  get authority(): Authorizer | undefined {
    return this.#port?.authority;
  }

  get boundAddr(): string {
    return this.#port?.server.address ?? this.#options.listenAddr;
  }

  get advertisedAddr(): string {
    const bound = splitAddress(this.boundAddr);
    const advertised = splitAddress(this.#options.advertiseAddr);
    return formatHostPort({ host: advertised.host, port: advertised.port || bound.port });
  }

  get localAddr(): string {
    const { host, port } = splitAddress(this.boundAddr);
    if (host === "0.0.0.0") return formatHostPort({ host: "127.0.0.1", port });
    return host === "::" ? formatHostPort({ host: "::1", port }) : this.boundAddr;
  }

  readonly connect = (addr: string, managerId?: string): Channel =>
    this.#network.connect(addr, this.#credentials, managerId);

  probe(addr: string, service: string): ProbeLink {
    return healthProbe(this.connect(addr), service, this.#options.clock);
  }

  async listen(served: Served): Promise<void> {
    const { clock, listenAddr, log } = this.#options;
    const addr = () => this.advertisedAddr;
    this.#port = await this.#network.openPort({
      ...served,
      listenAddr,
      addr,
      credentials: this.#credentials,
      clock,
      log,
    });
  }

  /** Returns false, and changes nothing, unless the certificate on disk is a manager's and this node's. */
  reloadCredentials(): boolean {
    const next = readCredentials(this.#options.stateDir);
    if (!next || next.identity.cn !== this.#credentials.identity.cn || next.identity.ou !== MANAGER_OU) return false;
    this.#credentials = next;
    return true;
  }

  /**
   * Verifies peers against the root in the store, which may be newer than the one on disk. Returns what the port now
   * uses.
   */
  serveWith(storedRoot: Uint8Array | undefined): NodeCredentials {
    const rootPem = storedRoot?.length ? new TextDecoder().decode(storedRoot) : this.#credentials.rootPem;
    const credentials = { ...this.#credentials, rootPem };
    this.#port?.server.setCredentials(credentials);
    return credentials;
  }

  disconnectRemoved(nodeId: string): void {
    this.#options.clock.after(REMOVED_MS, () => this.#port?.server.disconnect(nodeId));
  }

  /**
   * Closes the connections that a demoted node opened as a manager, after a moment in which it receives its new role.
   */
  disconnectDemoted(nodeId: string): void {
    if (nodeId === this.#credentials.identity.cn) return;
    const sockets = this.#port?.server.managerConnections(nodeId) ?? [];
    this.#options.clock.after(REMOVED_MS, () => {
      for (const socket of sockets) socket.destroy();
    });
  }

  async close(): Promise<void> {
    // Let the nodes receive the disconnect message before their connections close.
    await sleep(this.#options.clock, FLUSH_MS);
    await this.#port?.server.close();
  }
}
