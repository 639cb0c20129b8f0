/** What the leader's loops and `enable` need from their surroundings. Tests replace the CA and the nodes. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import type { Logger } from "../../base/log.ts";
import type { Clock } from "../../base/time/clock.ts";
import type { ObjectStore } from "../store/store.ts";
import type { ControlApi } from "../types.ts";
import type { NodeCallers } from "../volumes/volume-search.ts";
import type { LegoRequest } from "./lego.ts";
import type { readDirectory } from "./outside.ts";

/** Everything outside the swarm. */
export interface CertificateAuthority {
  /** Returns why a request to the domain does not reach the proxies, if it does not. Never rejects. */
  testDomain(domain: string, thumbprint: string): Promise<string | undefined>;
  /** Returns a chain with its key: a new one, or the current one if its renewal is not due. */
  obtain(request: LegoRequest): Promise<string>;
}

export interface HttpsLeader {
  readonly store: ObjectStore;
  readonly control: ControlApi;
  readonly caller: NodeCallers;
  readonly authority: CertificateAuthority;
  readonly clock: Clock;
  readonly log: Logger;
  /** Aborted when the leadership ends. */
  readonly signal: AbortSignal;
}

export interface HttpsManager {
  readonly control: ControlApi;
  readonly caller: NodeCallers;
  readonly clock: Clock;
  readonly signal: AbortSignal;
  readonly readDirectory: typeof readDirectory;
  /** Whether a TCP connection to a node's port is accepted. */
  readonly accepts: (address: string, port: number) => Promise<boolean>;
  /** Records in the spec which image its tag means, as for any service. Returns warnings. */
  readonly pinImage: (spec: ServiceSpec, service?: Service) => Promise<string[]>;
}
