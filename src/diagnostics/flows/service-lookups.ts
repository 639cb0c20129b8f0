/**
 * Removes DNS lookups of swarm services from the refused flows. Pure.
 *
 * A service without tasks has no DNS record, so a node treats its name as an external name and may log the lookup as
 * refused by policy, although policy is not the real cause. Nodes already omit names without a dot. Only a manager can
 * recognize the other forms, such as `tasks.SERVICE`, `SERVICE.NETWORK` or a name with a search domain.
 */
import { canonicalName } from "../../base/policy/destinations.ts";
import type { Flow } from "../../base/policy/flows.ts";
import { containerOf } from "../../swarm/specs/image-pin.ts";
import { networkNamesOf, type SwarmDirectory } from "../trace/directory.ts";
import { nameOf } from "../../swarm/status/names.ts";

export function withoutServiceLookups(
  flows: readonly Flow[],
  swarm: SwarmDirectory,
  hostSearchDomains: readonly string[],
): Flow[] {
  const services = flows.some(({ protocol }) => protocol === "dns") ? swarm.services() : [];
  const names = new Set(
    services.flatMap((service) => {
      const aliases = service.spec?.task?.networks.flatMap((network) => network.aliases) ?? [];
      const suffixes = ["", ...networkNamesOf(swarm, service).map((network) => `.${network}`)];
      return [nameOf(service), ...aliases].flatMap((name) => suffixes.map((suffix) => canonicalName(name + suffix)));
    }),
  );
  const ownDomains = services.flatMap(({ spec }) => containerOf(spec?.task)?.dnsConfig?.search ?? []);
  const searched = [...new Set([...hostSearchDomains, ...ownDomains])].map((domain) => `.${canonicalName(domain)}`);
  return flows.filter(({ protocol, callee, verdict }) => {
    // Keep audited lookups: the name may have resolved externally, in which case a policy label must allow it.
    if (protocol !== "dns" || verdict !== "refused") return true;
    const asked = canonicalName(callee.name).replace(/^tasks\./, "");
    return (
      !names.has(asked) &&
      !searched.some((domain) => asked.endsWith(domain) && names.has(asked.slice(0, -domain.length)))
    );
  });
}
