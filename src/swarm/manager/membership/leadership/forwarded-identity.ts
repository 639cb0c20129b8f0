/**
 * Caller identity for forwarded calls. A follower forwards its nodes' calls with their identity in the metadata
 * (SwarmKit: ca/forward.go, protobuf/plugin/raftproxy). Only managers of this swarm are trusted to do so, and a call is
 * forwarded at most once.
 */
import { GrpcError, status } from "../../../../base/grpc/grpc.ts";
import type { CallContext } from "../../../../base/grpc/grpc-server.ts";
import type { Identity } from "../../../ca/certificates.ts";
import { type Authorizer, managersOnly, anyNode } from "../../common/auth.ts";

const key = {
  forwarded: "forwarded_cert",
  cn: "forwarded_cert_cn",
  org: "forwarded_cert_org",
  ou: "forwarded_cert_ou",
  remote: "remote_addr",
  redirect: "redirect",
} as const;

const text = (context: CallContext, name: string): string => {
  const [value] = context.metadata.get(name);
  return typeof value === "string" ? value : "";
};

/** The metadata to send with a forwarded call. */
export function forwardingMetadata(caller: Identity | undefined, from: string): Record<string, string> {
  return {
    [key.redirect]: from,
    [key.forwarded]: "true",
    [key.cn]: caller?.cn ?? "",
    [key.org]: caller?.o ?? "",
    [key.ou]: caller?.ou ?? "",
    [key.remote]: from,
  };
}

export const isForwarded = (context: CallContext): boolean => text(context, key.redirect) !== "";

/** Throws if the call has already been forwarded. */
export function refuseSecondHop(context: CallContext): void {
  const from = text(context, key.redirect);
  if (from) throw new GrpcError(status.RESOURCE_EXHAUSTED, `more than one redirect to leader from: ${from}`);
}

export class Callers {
  readonly #direct: (context: CallContext) => Identity | undefined;
  readonly #forwarded = new WeakMap<CallContext, { identity: Identity | undefined }>();

  /** `direct` returns the identity in the connection's certificate. */
  constructor(direct: (context: CallContext) => Identity | undefined) {
    this.#direct = direct;
  }

  readonly identityOf = (context: CallContext): Identity | undefined => {
    const forwarded = this.#forwarded.get(context);
    return forwarded ? forwarded.identity : this.#direct(context);
  };

  /**
   * Returns the call's context with the original caller's identity. Throws PERMISSION_DENIED if the forwarder is not a
   * manager. A manager that was just demoted may still forward its own calls, to get a worker certificate.
   */
  unwrap(context: CallContext, authorizer: Authorizer): CallContext {
    if (text(context, key.forwarded) !== "true") return context;
    const from = authorizer.require(context, anyNode);
    const demoted = authorizer.isDemoted(from);
    if (!demoted) authorizer.require(context, managersOnly);
    const cn = text(context, key.cn);
    if (demoted && cn !== from.cn)
      throw new GrpcError(status.UNAVAILABLE, "the forwarding node is no longer a manager");
    const identity = cn ? { cn, o: text(context, key.org), ou: text(context, key.ou) } : undefined;
    const inner = { ...context, peer: text(context, key.remote) || context.peer };
    this.#forwarded.set(inner, { identity: demoted ? from : identity });
    return inner;
  }
}
