/** Problems as the API reports them. Field names and codes are a stable interface. */

export type CheckName =
  | "nodes"
  | "quorum"
  | "manager-port"
  | "gossip"
  | "data-path"
  | "mtu"
  | "forwarding"
  | "dns"
  | "certificates"
  | "clocks"
  | "disks"
  | "versions"
  | "services"
  | "listeners"
  | "volumes"
  | "kernel"
  | "packages"
  | "host";

/** A problem that needs attention. */
export interface Finding {
  readonly id: string;
  /** The kind of problem, such as `node-down`. */
  readonly code: string;
  /** The check of `skein doctor` that reports it. */
  readonly check: CheckName;
  readonly kind: "service" | "node" | "host" | "swarm";
  /** The id of the affected service or node; otherwise "". */
  readonly about: string;
  readonly name: string;
  /** `bad`: something does not work. `warn`: it works, but has no redundancy or needs an operator's action. */
  readonly level: "bad" | "warn";
  readonly what: string;
  /** The reason that the engine reported. */
  readonly why: string;
  /** What to do about it. Commands are in backquotes. */
  readonly remedy: string;
  /** The id of the finding that this one is known to follow from. */
  readonly causedBy?: string;
}

/** A problem as the affected host reports it. */
export interface HostProblem {
  /** The kind of problem, such as `disk-full`. */
  readonly code: string;
  readonly check: CheckName;
  /** `info` marks a transient state or a past event, which a healthy host may have too. It yields no finding. */
  readonly level: "bad" | "warn" | "info";
  readonly text: string;
  readonly remedy: string;
}
