/** /swarm: inspects and updates the cluster, and lets this host create, join or leave one. */
import { clone } from "@bufbuild/protobuf";
import { ClusterSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { invalid } from "../../base/errors.ts";
import { encryptionForAddress, isDefaultEncryption } from "../../base/net/default-encryption.ts";
import { resolveInit, resolveJoin } from "../../engine/swarm/address.ts";
import { checkAddressPools, checkDataPathPort } from "../../engine/swarm/pool.ts";
import { parseHostPort } from "../../swarm/node/addresses.ts";
import { alreadyInSwarm } from "../../swarm/node/messages.ts";
import { empty, json } from "../http/reply.ts";
import { type ApiRoute, remoteRoute } from "../http/router.ts";
import {
  checkSwarmName,
  defaultClusterSpec,
  initRequest,
  joinRequest,
  mergeSwarmSpec,
  swarmSpec,
  swarmToJson,
  unlockRequest,
} from "./convert/cluster.ts";
import { availabilityOf } from "./convert/node.ts";
import { controlOf, nodeOf, parseBoolParameter, type SwarmApi, swarmRoute, versionParameter } from "./lookup.ts";

/** Throws if this node is already in a swarm or is joining one. */
function refuseWhenIn(api: SwarmApi): void {
  const { error, state } = nodeOf(api).local();
  if (state !== "inactive") throw alreadyInSwarm(error);
}

/** Resolves the addresses of a join. An active member may join again only to change its advertised address. */
function joinAddresses(api: SwarmApi, body: Parameters<typeof resolveJoin>[1]) {
  const { mayRejoin, state } = nodeOf(api).local();
  if (!mayRejoin && (state !== "active" || body.AdvertiseAddr === "")) refuseWhenIn(api);
  try {
    return resolveJoin(api.interfaces(), body);
  } catch (error) {
    if (!mayRejoin) refuseWhenIn(api);
    throw error;
  }
}

export function swarmRoutes(api: SwarmApi): ApiRoute[] {
  return [
    swarmRoute("GET", "/swarm", () => json(swarmToJson(controlOf(api).cluster()))),

    // Whether this manager has yet to finish a planned restart of its etcd, as after a rotation of the CA.
    remoteRoute("GET", "/skein/v1/store", () => json({ restarting: api.node()?.isStoreRestarting?.() === true })),

    swarmRoute("POST", "/swarm/init", async (request) => {
      const body = await request.json(initRequest);
      if (!body.ForceNewCluster) refuseWhenIn(api);
      checkSwarmName(body.Spec);
      const addresses = resolveInit(api.interfaces(), {
        ...body,
        AdvertiseAddr: body.AdvertiseAddr || (api.advertise ?? ""),
      });
      const pools = request.atLeast("1.39") ? body.DefaultAddrPool : [];
      const subnetSize = request.atLeast("1.39") ? body.SubnetSize : 0;
      checkAddressPools(pools, subnetSize);
      const spec = mergeSwarmSpec(body.Spec, defaultClusterSpec());
      const autoLock = body.AutoLockManagers || body.Spec.EncryptionConfig.AutoLockManagers;
      if (spec.encryptionConfig) spec.encryptionConfig.autoLockManagers = autoLock;
      const encryption =
        body.DefaultEncryption ||
        api.defaultEncryption ||
        encryptionForAddress(addresses.dataPathAddr || parseHostPort(addresses.advertiseAddr).host, api.interfaces());
      if (!isDefaultEncryption(encryption)) throw invalid("DefaultEncryption: expected wireguard or none");
      const id = await nodeOf(api).init({
        ...addresses,
        autoAddress: !body.AdvertiseAddr && !api.advertise,
        dataPathPort: checkDataPathPort(request.atLeast("1.40") ? body.DataPathPort : 0),
        forceNewCluster: body.ForceNewCluster,
        autoLock,
        availability: availabilityOf(body.Availability),
        defaultAddressPool: pools,
        subnetSize,
        wireguardByDefault: encryption === "wireguard",
        spec,
      });
      return json(id);
    }),

    swarmRoute("POST", "/swarm/join", async (request) => {
      const body = await request.json(joinRequest);
      const addresses = joinAddresses(api, body);
      await nodeOf(api).join({
        ...addresses,
        joinToken: body.JoinToken,
        availability: availabilityOf(body.Availability),
      });
      return empty(200);
    }),

    swarmRoute("POST", "/swarm/leave", async (request) => {
      const node = nodeOf(api);
      await node.leave(request.query.bool("force"));
      return empty(200);
    }),

    swarmRoute("POST", "/swarm/update", async (request) => {
      const body = await request.json(swarmSpec);
      const version = versionParameter(request, "swarm");
      const rotation = {
        worker: parseBoolParameter(request, "rotateWorkerToken"),
        manager: parseBoolParameter(request, "rotateManagerToken"),
        unlockKey: parseBoolParameter(request, "rotateManagerUnlockKey"),
      };
      const control = controlOf(api);
      const current = control.cluster().spec;
      if (!current) throw invalid("the cluster has no spec");
      // Omitted fields fall back to SwarmKit's defaults. Labels are replaced, not merged.
      const base = defaultClusterSpec();
      base.acceptancePolicy = clone(ClusterSpecSchema, current).acceptancePolicy;
      await control.updateCluster(version, mergeSwarmSpec(body, base), rotation);
      return empty(200);
    }),

    swarmRoute("GET", "/swarm/unlockkey", async () => json({ UnlockKey: await controlOf(api).unlockKey() })),

    swarmRoute("POST", "/swarm/unlock", async (request) => {
      const body = await request.json(unlockRequest);
      await nodeOf(api).unlock(body.UnlockKey);
      return empty(200);
    }),
  ];
}
