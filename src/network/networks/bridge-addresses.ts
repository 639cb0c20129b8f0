/** Decides which addresses the daemon's settings ask of an existing default bridge. Pure. */
import { isDeepStrictEqual } from "node:util";
import { containsSubnet, type Family, parseCidr } from "../../base/net/address.ts";
import { type AddressPoolBlock, defaultLocalPools } from "../../base/net/local-pools.ts";
import type { BridgeAddressSettings, NetworkState } from "../state.ts";
import type { IpamPool } from "../types.ts";

const poolOf = (pools: readonly IpamPool[], family: Family) =>
  pools.find(({ subnet }) => parseCidr(subnet)?.subnet.family === family);

const blocksOf = (blocks: readonly AddressPoolBlock[], family: Family) =>
  blocks.filter(({ base }) => parseCidr(base)?.subnet.family === family);

function isWithin(pool: IpamPool, block: AddressPoolBlock): boolean {
  const inner = parseCidr(pool.subnet)?.subnet;
  const outer = parseCidr(block.base)?.subnet;
  return inner !== undefined && outer !== undefined && containsSubnet(outer, inner);
}

/** Whether a change of the settings calls for another subnet from the address pools. */
function needsNewSubnet(current: IpamPool, family: Family, before: BridgeAddressSettings, now: BridgeAddressSettings) {
  if (poolOf(before.pools, family)) return true;
  const configured = blocksOf(now.blocks, family);
  if (isDeepStrictEqual(blocksOf(before.blocks, family), configured)) return false;
  const blocks = configured.length > 0 ? configured : blocksOf(defaultLocalPools, family);
  return !blocks.some((block) => isWithin(current, block) && current.subnet.endsWith(`/${block.size}`));
}

/**
 * Returns the pools to request, or undefined if the bridge keeps its addresses. A family that is left out gets a subnet
 * from the address pools. Those move the bridge only when the settings differ from the recorded ones, so neither an
 * upgrade nor a takeover does. They never move a device that another program created (`isForeign`).
 */
export function requestedBridgePools(
  { spec, addressSettings }: NetworkState,
  settings: BridgeAddressSettings,
  { ipv6, isForeign }: { ipv6: boolean; isForeign: boolean },
): IpamPool[] | undefined {
  const families: Family[] = ipv6 ? [4, 6] : [4];
  const requested = families.map((family) => {
    const current = poolOf(spec.ipam.config, family);
    const named = poolOf(settings.pools, family);
    if (!current) return named;
    if (!named) {
      const moves = !isForeign && addressSettings && needsNewSubnet(current, family, addressSettings, settings);
      return moves ? undefined : current;
    }
    const { subnet, ipRange, gateway = current.gateway } = named;
    return subnet === current.subnet && ipRange === current.ipRange && gateway === current.gateway ? current : named;
  });
  const isSame = spec.enableIPv6 === ipv6 && requested.every((pool) => pool && spec.ipam.config.includes(pool));
  return isSame ? undefined : requested.filter((pool) => pool !== undefined);
}

/** Returns a pool of the bridge that no setting names, and that lies outside the configured address pools. */
export function poolOutsideBlocks({ spec }: NetworkState, settings: BridgeAddressSettings): IpamPool | undefined {
  for (const family of [4, 6] as const) {
    const current = poolOf(spec.ipam.config, family);
    const blocks = blocksOf(settings.blocks, family);
    if (!current || poolOf(settings.pools, family) || blocks.length === 0) continue;
    if (!blocks.some((block) => isWithin(current, block))) return current;
  }
  return undefined;
}
