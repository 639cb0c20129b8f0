/** Warns of a swarm network whose subnet hides addresses that its containers need. Pure. */
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import { contains, overlaps, parseCidr, parseIp } from "../../base/net/address.ts";
import { shown } from "../../base/text.ts";
import { nodeNameOf } from "../../swarm/status/names.ts";

const reservedRanges = {
  "127.0.0.0/8": "loopback",
  "169.254.0.0/16": "link-local",
  "224.0.0.0/4": "multicast",
  "::1/128": "loopback",
  "fe80::/10": "link-local",
  "ff00::/8": "multicast",
};

/** Returns "" if there is nothing to warn of. */
export function subnetWarning(cidrs: readonly string[], nodes: readonly Node[]): string {
  const warnings = cidrs.flatMap((cidr) => {
    const subnet = parseCidr(cidr)?.subnet;
    if (!subnet) return [];
    for (const [range, kind] of Object.entries(reservedRanges)) {
      const reserved = parseCidr(range)?.subnet;
      if (reserved && overlaps(subnet, reserved))
        return `the subnet ${cidr} overlaps the ${kind} addresses ${range}, so its containers may not reach each other`;
    }
    const hidden = nodes.filter(({ status }) => {
      const address = parseIp(status?.addr ?? "");
      return address && contains(subnet, address);
    });
    if (hidden.length === 0) return [];
    return `the subnet ${cidr} contains the address of ${shown(hidden.map(nodeNameOf))}, so its containers cannot reach the hosts' network`;
  });
  return warnings.join("; ");
}
