/**
 * `docker network`: manages local networks through the network controller, and swarm-scoped ones through the managers.
 */
import { conflict, forbidden, invalid, messageOf, notFound, SkeinError } from "../../base/errors.ts";
import { hexId } from "../../base/id.ts";
import { isDriver, type NetworkSpec } from "../../network/types.ts";
import type { EngineContext } from "../context.ts";
import { networkWithDefaults } from "../defaults.ts";
import { emitPrune } from "../events.ts";
import { exact, flag, knownFilters, labels, pattern, pruneLimit, withoutLabels } from "../filters.ts";
import type { NetworkCreate } from "../request-schemas.ts";
import { parseRfc3339, rfc3339Nano } from "../time.ts";
import type { Filters, Networks } from "../types.ts";
import { addressUsage, allocatedOn } from "./address-usage.ts";
import { containersMap, encryptionMap, networkDocument, servicesMap } from "./documents.ts";
import { labelOfGroup } from "../../base/labels/validate.ts";

const predefinedNames = ["bridge", "host", "none"];
const isPredefined = (spec: NetworkSpec): boolean => predefinedNames.includes(spec.name) && spec.scope === "local";

export function createNetworks(ctx: EngineContext): Networks {
  const usedBy = (spec: NetworkSpec): boolean =>
    ctx.registry
      .all()
      // A task's container never restarts, so it does not count once it has exited.
      .filter(({ record }) => !record.task || record.state.status !== "exited")
      .some((container) => Object.values(container.record.networks).some((use) => use.networkId === spec.id)) ||
    ctx.registry.mayUse(spec.id).length > 0;

  async function remove(spec: NetworkSpec): Promise<void> {
    if (isPredefined(spec)) throw forbidden(`${spec.name} is a pre-defined network and cannot be removed`);
    const swarm = ctx.swarm();
    if (spec.scope === "swarm" && swarm) {
      await swarm.networks.remove(spec.id);
      return;
    }
    const configUsers = ctx.network.list().filter((other) => other.configFrom === spec.name);
    if (spec.configOnly && configUsers.length > 0) {
      throw forbidden(`configuration network "${spec.name}" is in use`);
    }
    await ctx.network.remove(spec.id);
  }

  return {
    async create(input) {
      checkRequest(input);
      const driver = input.Driver || "bridge";
      const request = networkWithDefaults(input, driver, ctx.defaults);
      if (ctx.networks.all(request.Name).length > 0) throw conflict(`network with name ${request.Name} already exists`);
      if (driver === "overlay" && request.Scope === "local") {
        throw forbidden("cannot downgrade network scope for overlay networks");
      }
      if ((driver === "overlay" && !request.ConfigOnly) || request.Scope === "swarm") {
        const swarm = ctx.swarm();
        const local = swarm?.node.local();
        if (!swarm || local?.state === "inactive") {
          if (driver !== "overlay") {
            throw forbidden("cannot create a swarm scoped network when swarm is not active.");
          }
          throw new SkeinError(
            "unavailable",
            'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to swarm and try again.',
          );
        }
        if (local?.state === "active" && !local.isManager) {
          throw forbidden(
            "cannot create a multi-host network from a worker node. Please create the network from a manager node.",
          );
        }
        return await swarm.networks.create(request);
      }
      const misplaced = labelOfGroup(request.Labels, "skein.policy");
      if (misplaced) throw invalid(`${misplaced} needs an overlay network: policy is not enforced on local networks`);
      const spec = await ctx.network.create(networkSpecOf(request, driver, ctx.clock.now()));
      return { Id: spec.id, Warning: "" };
    },

    async list(filters) {
      knownFilters(filters, ["dangling", "driver", "id", "label", "name", "scope", "type"]);
      return ctx.networks
        .all()
        .filter((spec) => matches(spec, filters, usedBy))
        .map(networkDocument);
    },

    async inspect(ref, options = {}) {
      const spec = ctx.networks.get(ref, options.scope);
      const here = ctx.network.get(spec.id) !== undefined;
      const encryption = here && spec.driver === "overlay" ? ctx.network.view.encryption(spec.id) : undefined;
      const peers = here && spec.scope === "swarm" ? ctx.network.peers(spec.id) : [];
      const allocated = options.status ? allocatedOn(ctx, spec) : undefined;
      return {
        ...networkDocument(spec),
        ...(allocated && { Status: addressUsage(spec, allocated) }),
        // As in Docker, null marks a swarm network that is not on this host.
        Containers: here ? containersMap(ctx.network.endpoints(spec.id)) : spec.scope === "swarm" ? null : {},
        ...(peers.length > 0 && { Peers: peers.map(({ name, address }) => ({ Name: name, IP: address })) }),
        ...(encryption && { Encryption: encryptionMap(encryption) }),
        ...(options.verbose &&
          here &&
          spec.scope === "swarm" && { Services: servicesMap(ctx.network.services(spec.id)) }),
      };
    },

    async remove(ref) {
      await remove(ctx.networks.get(ref));
    },

    async prune(filters) {
      knownFilters(filters, ["label", "label!", "until"]);
      const before = pruneLimit(filters, ctx.clock.now());
      const deleted: string[] = [];
      for (const spec of ctx.networks.all()) {
        const createdAt = parseRfc3339(spec.created) ?? 0;
        // A config-only network exists for later use, so it is never pruned even when unused.
        if (isPredefined(spec) || spec.configOnly || spec.ingress || usedBy(spec) || createdAt > before) continue;
        if (!labels(filters, spec.labels) || !withoutLabels(filters, spec.labels)) continue;
        try {
          await remove(spec);
          deleted.push(spec.name);
        } catch (error) {
          ctx.log.debug("network not pruned", { network: spec.name, error: messageOf(error) });
        }
      }
      emitPrune(ctx, "network", 0);
      return { NetworksDeleted: deleted.length ? deleted : null };
    },

    find: (ref) => ctx.networks.find(ref),
  };
}

function checkRequest(request: NetworkCreate): void {
  if (request.Name.trim() === "") throw invalid("invalid network name: name is empty");
  if (predefinedNames.includes(request.Name) || request.Name === "default" || request.Name.startsWith("container:")) {
    throw forbidden(`operation is not permitted on predefined ${request.Name} network`);
  }
  if (request.Ingress && request.Driver !== "overlay") throw invalid("ingress is only supported for overlay networks");
  if (request.ConfigOnly && request.ConfigFrom?.Network)
    throw forbidden("a configuration network cannot depend on another configuration network");
  if (!["", "local", "swarm"].includes(request.Scope)) throw invalid(`invalid network scope: ${request.Scope}`);
  if (request.ConfigOnly && request.Scope !== "") {
    throw forbidden(
      "configuration network can only contain network specific fields. " +
        "Network operator fields like [ ingress | internal | attachable | scope ] are not supported.",
    );
  }
}

export function networkSpecOf(request: NetworkCreate, driver: string, now: number): NetworkSpec {
  if (!isDriver(driver)) {
    throw notFound(
      `could not resolve driver ${driver} in registry: could not find plugin ${driver} in v1 plugin registry: plugin not found`,
    );
  }
  if (!request.ConfigOnly && (driver === "host" || driver === "null")) {
    throw forbidden(`only one instance of "${driver}" network is allowed`);
  }
  const ipam = request.IPAM;
  return {
    id: hexId(),
    name: request.Name,
    driver,
    scope: "local",
    created: rfc3339Nano(now),
    enableIPv4: request.EnableIPv4 ?? true,
    enableIPv6: request.EnableIPv6 ?? false,
    internal: request.Internal,
    attachable: request.Attachable,
    ingress: request.Ingress,
    configOnly: request.ConfigOnly,
    configFrom: request.ConfigFrom?.Network ?? "",
    ipam: {
      driver: ipam?.Driver || "default",
      options: ipam?.Options ?? null,
      config: (ipam?.Config ?? []).map((pool) => ({
        subnet: pool.Subnet,
        ...(pool.IPRange && { ipRange: pool.IPRange }),
        ...(pool.Gateway && { gateway: pool.Gateway }),
        ...((pool.AuxiliaryAddresses ?? pool.AuxAddress) && {
          auxAddresses: pool.AuxiliaryAddresses ?? pool.AuxAddress ?? {},
        }),
      })),
    },
    options: request.Options,
    labels: request.Labels,
  };
}

function matches(spec: NetworkSpec, filters: Filters, usedBy: (spec: NetworkSpec) => boolean): boolean {
  const dangling = flag(filters, "dangling");
  const type = filters.get("type");
  for (const word of type ?? []) {
    if (word !== "builtin" && word !== "custom") throw invalid(`invalid filter: 'type'='${word}'`);
  }
  const builtin = isPredefined(spec);
  return (
    pattern(filters, "name", spec.name) &&
    pattern(filters, "id", spec.id) &&
    exact(filters, "driver", spec.driver) &&
    exact(filters, "scope", spec.scope) &&
    labels(filters, spec.labels) &&
    (!type?.length || type.includes(builtin ? "builtin" : "custom")) &&
    (dangling === undefined || dangling === (!usedBy(spec) && !builtin))
  );
}
