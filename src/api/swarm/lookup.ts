/** Gives routes access to the swarm, and finds objects by name, ID or ID prefix as Docker does. */
import type { Config, Network, Node, Secret, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { ContainerSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { type ErrorCode, invalid, notFound, SkeinError, unavailable } from "../../base/errors.ts";
import { grpcCodeOf, grpcMessageOf, status } from "../../base/grpc/grpc.ts";
import type { DefaultEncryption } from "../../base/net/default-encryption.ts";
import type { Clock } from "../../base/time/clock.ts";
import type { AlerterOptions } from "../../diagnostics/alerts/alerter.ts";
import type { Tracer } from "../../diagnostics/trace/types.ts";
import type { Deployment } from "../../engine/swarm/images/deploy.ts";
import { taskContainerName } from "../../swarm/specs/templates.ts";
import { nameOf } from "../../swarm/status/names.ts";
import type { ControlApi, SwarmNode } from "../../swarm/types.ts";
import type { MoveNodes } from "../../swarm/volumes/move-status.ts";
import type { OldCopyList } from "../../swarm/volumes/transfers.ts";
import type { Reply } from "../http/reply.ts";
import type { ApiRequest } from "../http/request.ts";
import { type ApiRoute, type Method, type ParamsOf, route } from "../http/router.ts";

/** Host dependencies of the swarm routes. */
export interface SwarmApi {
  /** This host's swarm node. */
  readonly node: () => SwarmNode | undefined;
  /** Interfaces of the host, for `swarm init` and `join`. */
  readonly interfaces: () => import("../../engine/swarm/address.ts").HostInterface[];
  /** The address or interface that `swarm init` advertises if the request names none. */
  readonly advertise?: string | undefined;
  /** The default encryption of a swarm that `swarm init` creates. Without it, the data path address decides. */
  readonly defaultEncryption?: DefaultEncryption | undefined;
  /** If no registry has the spec's image tag, pins an image of the swarm's nodes in the spec. Returns warnings. */
  readonly pinImage: (deployment: Omit<Deployment, "wasLookedUp"> & Partial<Deployment>) => Promise<string[]>;
  /** Whether any node or its registry still has the image. */
  readonly hasImage?: (control: ControlApi, container: ContainerSpec) => Promise<boolean>;
  /** Finds a local network by name or ID, to explain why a service cannot use it. */
  readonly localNetwork: (ref: string) => { name: string; driver: string; scope: string } | undefined;
  readonly tracer: () => Promise<Pick<Tracer, "check">>;
  /** Asks the nodes for their old copies of volumes. */
  readonly oldCopies?: (timeoutMs: number) => Promise<OldCopyList>;
  /** Sends a message to a receiver of alerts. */
  readonly sendAlert?: AlerterOptions["send"];
  /** How to reach the nodes of a volume move. Default: their reverse tunnels. */
  readonly moveNodes?: (control: ControlApi) => MoveNodes;
  /** Defaults to the system clock. */
  readonly clock?: Clock;
}

const NOT_A_MANAGER =
  'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to swarm and try again.';

export function nodeOf(api: Pick<SwarmApi, "node">): SwarmNode {
  const node = api.node();
  if (!node) throw unavailable(NOT_A_MANAGER);
  return node;
}

export const controlOf = (api: Pick<SwarmApi, "node">): ControlApi => nodeOf(api).control();

const httpCodes: ReadonlyMap<status, ErrorCode> = new Map([
  [status.INVALID_ARGUMENT, "invalid"],
  [status.OUT_OF_RANGE, "invalid"],
  [status.NOT_FOUND, "notFound"],
  [status.ALREADY_EXISTS, "conflict"],
  [status.FAILED_PRECONDITION, "invalid"],
  [status.PERMISSION_DENIED, "forbidden"],
  [status.UNAUTHENTICATED, "unauthorized"],
  [status.UNIMPLEMENTED, "notImplemented"],
  [status.UNAVAILABLE, "unavailable"],
]);

/** Converts a manager's gRPC error (followers forward requests to the leader) to an API error. */
function apiError(error: unknown): unknown {
  if (error instanceof SkeinError) return error;
  const code = grpcCodeOf(error);
  const known = code === undefined ? undefined : httpCodes.get(code);
  return known ? new SkeinError(known, grpcMessageOf(error), { cause: error }) : error;
}

/** Like `route`, but converts the handler's gRPC errors to API errors. */
export function swarmRoute<const P extends string>(
  method: Method,
  pattern: P,
  handle: (request: ApiRequest<ParamsOf<P>>) => Promise<Reply> | Reply,
): ApiRoute {
  return route(method, pattern, async (request: ApiRequest<ParamsOf<P>>) => {
    try {
      return await handle(request);
    } catch (error) {
      throw apiError(error);
    }
  });
}

interface Named {
  readonly id: string;
}

/** Matches by full ID, then full name, then ID prefix. Several matches at one level are an error. */
function find<T extends Named>(
  kind: string,
  ref: string,
  /** Indexed lookup by ID, and by name for kinds whose names are unique. */
  exactly: (ref: string) => T | undefined,
  all: () => T[],
  /** Functions that return an object's names, in order of precedence. */
  ...names: ((object: T) => string)[]
): T {
  const exact = exactly(ref);
  if (exact) return exact;
  const objects = all();
  const named = names.map((nameOf) => objects.filter((object) => nameOf(object) === ref));
  let matches = named.find((found) => found.length > 0) ?? [];
  if (matches.length === 0 && ref !== "") matches = objects.filter((object) => object.id.startsWith(ref));
  const [first] = matches;
  if (!first) throw notFound(`${kind} ${ref} not found`);
  if (matches.length > 1) throw invalid(`${kind} ${ref} is ambiguous (${matches.length} matches found)`);
  return first;
}

export const nodeHostname = (node: Node): string => node.description?.hostname ?? "";

/** Returns the node's name, which defaults to its hostname. */
export const nodeName = (node: Node): string => nameOf(node) || nodeHostname(node);

export const findService = (control: ControlApi, ref: string): Service =>
  find(
    "service",
    ref,
    (ref) => control.service(ref) ?? control.named("service", ref),
    () => control.services(),
    nameOf,
  );
export const findNode = (control: ControlApi, ref: string): Node =>
  find(
    "node",
    ref,
    (id) => control.node(id),
    () => control.nodes(),
    nodeHostname,
    nodeName,
  );
export const findTask = (control: ControlApi, ref: string): Task =>
  find(
    "task",
    ref,
    (id) => control.task(id),
    () => control.tasks(),
    taskContainerName,
  );
export const findNetwork = (control: ControlApi, ref: string): Network =>
  find(
    "network",
    ref,
    (ref) => control.network(ref) ?? control.named("network", ref),
    () => control.networks(),
    nameOf,
  );
export const findSecret = (control: ControlApi, ref: string): Secret =>
  find(
    "secret",
    ref,
    (ref) => control.secret(ref) ?? control.named("secret", ref),
    () => control.secrets(),
    nameOf,
  );
export const findConfig = (control: ControlApi, ref: string): Config =>
  find(
    "config",
    ref,
    (ref) => control.config(ref) ?? control.named("config", ref),
    () => control.configs(),
    nameOf,
  );

/** The `version` of an update: the index that the client saw. */
export function versionParameter(request: ApiRequest, kind: string): bigint {
  const raw = request.query.string("version");
  if (!/^\d{1,20}$/.test(raw)) {
    throw invalid(
      `invalid ${kind} version '${raw}': strconv.ParseUint: parsing ${JSON.stringify(raw)}: invalid syntax`,
    );
  }
  return BigInt(raw);
}

export function slotParameter({ query }: ApiRequest): bigint {
  const slot = query.string("slot");
  if (!/^\d{1,15}$/.test(slot)) throw invalid(`invalid slot '${slot}': must be a number`);
  return BigInt(slot);
}

/** Go's strconv.ParseBool of a query parameter; absent is false. */
export function parseBoolParameter(request: ApiRequest, name: string): boolean {
  const raw = request.query.string(name);
  if (raw === "") return false;
  if (["1", "t", "T", "TRUE", "true", "True"].includes(raw)) return true;
  if (["0", "f", "F", "FALSE", "false", "False"].includes(raw)) return false;
  throw invalid(`invalid value for ${name}: ${raw}`);
}
