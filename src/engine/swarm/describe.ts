/** What this host tells the managers of itself. The scheduler's filters read it. */
import { cpus, totalmem } from "node:os";
import { create } from "@bufbuild/protobuf";
import {
  type GenericResource,
  GenericResourceSchema,
  type NodeDescription,
  NodeDescriptionSchema,
} from "#proto/docker/swarmkit/types_pb.js";
import type { DriverName } from "../../network/types.ts";
import { diskPressurePlugin } from "../../swarm/conditions.ts";
import { tunnelPlugins } from "../../swarm/manager/overlay/overlay-support.ts";
import { wireguardPlugin } from "../../swarm/manager/overlay/wireguard.ts";
import type { HostResource } from "../generic-resources.ts";
import { logDrivers } from "../logs/drivers.ts";

export interface HostFacts {
  readonly hostname: string;
  readonly engineVersion: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly genericResources: readonly HostResource[];
  readonly networkDrivers: readonly DriverName[];
  /** Ways in which overlay networks can be encrypted here. */
  readonly encryption: readonly string[];
  /** Where other hosts' packets for its containers arrive; empty without a swarm. */
  readonly dataPathAddress?: string;
  /** Of its WireGuard: key, and where others reach it. */
  readonly wireguard?: Parameters<typeof wireguardPlugin>[0] | undefined;
  readonly hasDiskPressure?: boolean;
  /** Node's name of the architecture; default this machine's. */
  readonly arch?: string;
  readonly nanoCpus?: bigint;
  readonly memoryBytes?: bigint;
}

const archWords: Record<string, string> = { x64: "x86_64", arm64: "aarch64" };

const genericOf = ({ kind, value }: HostResource): GenericResource =>
  create(GenericResourceSchema, {
    resource:
      typeof value === "string"
        ? { case: "namedResourceSpec", value: { kind, value } }
        : { case: "discreteResourceSpec", value: { kind, value } },
  });

/** Sorted plugins, so that equal hosts describe themselves equally: a change restarts the session. */
export function describeHost(facts: HostFacts): NodeDescription {
  const arch = facts.arch ?? process.arch;
  const named = (type: string, names: readonly string[]) => [...names].sort().map((name) => ({ type, name }));
  return create(NodeDescriptionSchema, {
    hostname: facts.hostname,
    platform: { architecture: archWords[arch] ?? arch, os: "linux" },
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
        // By this the managers know which tasks to keep away.
        ...named("Encryption", facts.encryption),
        ...named("Log", logDrivers),
        // By this the managers know that the node can be one of them: a Docker node cannot.
        ...named("Manager", ["skein"]),
        ...named("Network", facts.networkDrivers),
        // By this they know which of Docker's nodes would reach nobody.
        ...tunnelPlugins(facts.dataPathAddress ?? ""),
        ...named("Volume", ["local"]),
        // To be told to the others.
        ...(facts.wireguard ? [wireguardPlugin(facts.wireguard)] : []),
      ],
    },
  });
}
