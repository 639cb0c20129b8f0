/** Converts init and join requests to the node's stored state. */
import type { ClusterSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { invalid, SkeinError } from "../../base/errors.ts";
import { formatHostPort, type HostPort } from "../../base/net/host-port.ts";
import { checkCluster } from "../manager/serving/control/cluster.ts";
import type { InitRequest, JoinRequest } from "../types.ts";
import { DEFAULT_PORT, parseHostPort } from "./addresses.ts";
import type { StoredNode } from "./state-file.ts";

const ANY_HOST = "0.0.0.0";

/** With an IPv6 advertised address, the wildcard listens on both families, as Go does whenever it can. */
const listening = (listen: HostPort, advertised: HostPort): HostPort =>
  listen.host === ANY_HOST && advertised.host.includes(":") ? { ...listen, host: "::" } : listen;

/** Validates the spec before anything is created. Docker returns the same error, but only after creating the swarm. */
export function checkNewCluster(spec: ClusterSpec): void {
  try {
    checkCluster(spec);
  } catch (error) {
    if (!(error instanceof SkeinError) || error.code !== "invalid") throw error;
    throw invalid(`error updating cluster settings: ${error.message}`);
  }
}

export function stateOfInit(
  request: Pick<InitRequest, "listenAddr" | "advertiseAddr" | "dataPathAddr" | "autoAddress">,
): StoredNode {
  const listen = parseHostPort(request.listenAddr || ANY_HOST);
  const advertise = parseHostPort(request.advertiseAddr, listen.port);
  return {
    listenAddr: formatHostPort(listening(listen, advertise)),
    advertiseAddr: formatHostPort(advertise),
    dataPathAddr: request.dataPathAddr,
    autoAddress: request.autoAddress ?? false,
    manager: true,
    remotes: [],
  };
}

/** The advertised address defaults to the source address of the route to the manager. */
export async function stateOfJoin(
  request: JoinRequest,
  sourceAddressTo: (remote: HostPort) => Promise<string>,
): Promise<StoredNode> {
  const remotes = request.remoteAddrs.map((addr) => parseHostPort(addr, DEFAULT_PORT));
  const [first] = remotes;
  if (!first) throw invalid("at least 1 RemoteAddr is required to join");
  const listen = parseHostPort(request.listenAddr || ANY_HOST);
  const advertise = request.advertiseAddr
    ? parseHostPort(request.advertiseAddr, listen.port)
    : { host: await sourceAddressTo(first), port: listen.port };
  return {
    listenAddr: formatHostPort(listening(listen, advertise)),
    advertiseAddr: formatHostPort(advertise),
    dataPathAddr: request.dataPathAddr,
    autoAddress: !request.advertiseAddr,
    manager: false,
    remotes: [],
    join: {
      remoteAddrs: remotes.map(formatHostPort),
      token: request.joinToken,
      availability: request.availability,
    },
  };
}
