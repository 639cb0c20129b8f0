/** Builds the node description that this host reports to the managers. The scheduler's filters read it. */
import { cpus, totalmem } from "node:os";
import { create } from "@bufbuild/protobuf";
import {
  type GenericResource,
  GenericResourceSchema,
  type NodeDescription,
  NodeDescriptionSchema,
} from "#proto/docker/swarmkit/types_pb.js";
import type { DriverName } from "../../network/types.ts";
import { diskPressurePlugin } from "../../swarm/status/conditions.ts";
import { GOSSIP_PLUGIN_TYPE, NAT_PLUGIN_TYPE } from "../../swarm/status/nat.ts";
import { FEATURE_PLUGIN_TYPE } from "../../swarm/specs/features.ts";
import { tunnelPlugins } from "../../swarm/manager/deciding/overlay/overlay-support.ts";
import { wireguardPlugin } from "../../swarm/manager/deciding/overlay/wireguard.ts";
import type { HostResource } from "../generic-resources.ts";
import { logDrivers } from "../logs/drivers.ts";
import { schemaPlugin } from "../../swarm/specs/schema-version.ts";

export interface HostFacts {
  readonly hostname: string;
  readonly engineVersion: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly genericResources: readonly HostResource[];
  readonly networkDrivers: readonly DriverName[];
  readonly volumePlugins?: readonly string[];
  /** The overlay encryption modes that this host supports. */
  readonly encryption: readonly string[];
  /** The address that receives overlay traffic; empty outside a swarm. */
  readonly dataPathAddress?: string;
  /** This host's WireGuard key and endpoint. */
  readonly wireguard?: Parameters<typeof wireguardPlugin>[0] | undefined;
  /** See `swarm/status/nat.ts`. */
  readonly lanAddress?: string | undefined;
  /** The advertised address, if it differs from the data path address. */
  readonly gossipAddress?: string | undefined;
  readonly hasDiskPressure?: boolean;
  /** See `swarm/specs/features.ts`. */
  readonly features?: readonly string[];
  /** The architecture as Node.js names it. Defaults to this machine's. */
  readonly arch?: string;
  readonly nanoCpus?: bigint;
  readonly memoryBytes?: bigint;
}

const archNames: Record<string, string> = { x64: "x86_64", arm64: "aarch64" };

const genericOf = ({ kind, value }: HostResource): GenericResource =>
  create(GenericResourceSchema, {
    resource:
      typeof value === "string"
        ? { case: "namedResourceSpec", value: { kind, value } }
        : { case: "discreteResourceSpec", value: { kind, value } },
  });

/** Plugins are sorted to make the description deterministic, because any change restarts the session. */
export function describeHost(facts: HostFacts): NodeDescription {
  const arch = facts.arch ?? process.arch;
  const named = (type: string, names: readonly string[]) => [...names].sort().map((name) => ({ type, name }));
  return create(NodeDescriptionSchema, {
    hostname: facts.hostname,
    platform: { architecture: archNames[arch] ?? arch, os: "linux" },
    resources: {
      nanoCpus: facts.nanoCpus ?? BigInt(cpus().length) * 1_000_000_000n,
      memoryBytes: facts.memoryBytes ?? BigInt(totalmem()),
      generic: facts.genericResources.map(genericOf),
    },
    engine: {
      engineVersion: facts.engineVersion,
      labels: { ...facts.labels },
      plugins: [
        ...(facts.hasDiskPressure ? [diskPressurePlugin] : []),
        // Lets the managers avoid placing tasks whose encryption this node does not support.
        ...named("Encryption", facts.encryption),
        ...named(FEATURE_PLUGIN_TYPE, facts.features ?? []),
        ...named(GOSSIP_PLUGIN_TYPE, facts.gossipAddress ? [facts.gossipAddress] : []),
        ...named("Log", logDrivers),
        // Lets the managers know that this node can be promoted, which a Docker node cannot.
        ...named("Manager", ["skein"]),
        ...named(NAT_PLUGIN_TYPE, facts.lanAddress ? [facts.lanAddress] : []),
        ...named("Network", facts.networkDrivers),
        schemaPlugin,
        // Lets the managers determine which Docker nodes would be unable to reach their peers.
        ...tunnelPlugins(facts.dataPathAddress ?? ""),
        ...named("Volume", ["local", ...(facts.volumePlugins ?? [])]),
        // The managers distribute this to the other nodes.
        ...(facts.wireguard ? [wireguardPlugin(facts.wireguard)] : []),
      ],
    },
  });
}
