/**
 * Distinguishes the addresses that a user has chosen from those that the engine has assigned. The API shows both in the
 * same fields, and Docker shows no MAC address of a stopped container, so this reads the engine's record of the
 * container.
 */
import { join } from "node:path";
import { invalid, messageOf } from "../../base/errors.ts";
import { bool, type Decoder, dict, str, struct } from "../../base/go-json.ts";
import { readFileIfAny } from "../../base/storage/file.ts";
import type { EndpointSettings, HostConfig } from "../../engine/request-schemas.ts";

interface Networked {
  readonly Id: string;
  readonly HostConfig: HostConfig;
  readonly NetworkSettings: { readonly Networks: Readonly<Record<string, EndpointSettings>> };
}

const withMac = struct({ MacAddress: str });
const dockerRecord = struct({
  Config: withMac,
  NetworkSettings: struct({
    Networks: dict(struct({ NetworkID: str, DesiredMacAddress: str, IPAMOperational: bool })),
  }),
});
const skeinRecord = struct({ config: withMac, networks: dict(struct({ networkId: str, settings: withMac })) });

function read<T>(path: string, decode: Decoder<T>): T | undefined {
  try {
    const text = readFileIfAny(path);
    return text === undefined ? undefined : decode(JSON.parse(text), "");
  } catch (error) {
    throw invalid(`failed to read ${path}: ${messageOf(error)}`);
  }
}

function readRecord(dir: string): ReturnType<typeof dockerRecord> | undefined {
  // Try Skein's record first, because Skein also writes a config.v2.json, which lacks the networks.
  const skeins = read(join(dir, "container.json"), skeinRecord);
  if (!skeins) return read(join(dir, "config.v2.json"), dockerRecord);
  const { config, networks } = skeins;
  const endpoints = Object.entries(networks).map(([name, { networkId, settings }]) => [
    name,
    { NetworkID: networkId, DesiredMacAddress: settings.MacAddress, IPAMOperational: false },
  ]);
  return { Config: config, NetworkSettings: { Networks: Object.fromEntries(endpoints) } };
}

/** Whether the container's network mode names this network. */
export const isPrimaryNetwork = ({ HostConfig: { NetworkMode } }: Networked, name: string, id = ""): boolean =>
  name === NetworkMode.replace(/^(default)?$/, "bridge") || (NetworkMode !== "" && id.startsWith(NetworkMode));

/** Sets `FixedMacAddress`, and drops an `IPAMConfig` that the swarm has filled in. `root` is the engine's data root. */
export function withFixedAddresses<T extends Networked>(container: T, root: string): T {
  const record = readRecord(join(root, "containers", container.Id));
  if (!record) return container;
  const endpoints = Object.entries(container.NetworkSettings.Networks).map(([name, shown]) => {
    const stored = record.NetworkSettings.Networks[name];
    // Clients before release 25 set one MAC address for the whole container.
    const own = isPrimaryNetwork(container, name, stored?.NetworkID) ? record.Config.MacAddress : "";
    const IPAMConfig = stored?.IPAMOperational ? undefined : shown.IPAMConfig;
    return [name, { ...shown, IPAMConfig, FixedMacAddress: stored?.DesiredMacAddress || own }];
  });
  return { ...container, NetworkSettings: { Networks: Object.fromEntries(endpoints) } };
}
