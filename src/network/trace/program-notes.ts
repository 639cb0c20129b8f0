/**
 * Finds reasons why a container's program may connect elsewhere than a trace's probes do: an HTTP proxy, or a name with
 * several owners. Pure.
 */
import { canonicalName } from "../../base/policy/destinations.ts";
import { owningStack } from "../dns/resolver/lookup.ts";
import type { DescribedResolver } from "../dns/sandbox-dns.ts";
import type { SourcePlan } from "./protocol.ts";

/**
 * Returns a note if the environment sends HTTP clients to a proxy, which it names without credentials. Clients
 * interpret `no_proxy` differently, so only the syntax that they share counts.
 */
export function proxyNote(env: readonly string[], host: string): string | undefined {
  const variables = env.map((entry) => /^([^=]*)=(.*)$/s.exec(entry)?.slice(1) ?? []);
  const [name, value = ""] = variables.find(([key = "", text]) => /^(?:https?|all)_proxy$/i.test(key) && text) ?? [];
  const exempt = variables.flatMap(([key = "", text = ""]) => (/^no_proxy$/i.test(key) ? text.split(/[\s,]+/) : []));
  const asked = canonicalName(host);
  const covers = (entry: string) =>
    entry === "*" || `.${asked}`.endsWith(`.${canonicalName(entry).replace(/^\./, "")}`);
  if (name === undefined || exempt.some((entry) => entry !== "" && covers(entry))) return undefined;
  const proxy = value.replace(/^.*(?:@|:\/\/)/s, "").replace(/\/$/, "");
  return `${name} is set, and NO_PROXY does not list ${host}: HTTP clients connect to the proxy ${proxy} instead, which was not traced`;
}

/**
 * The services and containers that have a name, leaving out other stacks if the source's own has it. DNS answers with
 * those of the first network that has any.
 */
export function ownersOf({ networks, view }: DescribedResolver, name: string): SourcePlan["owners"] {
  const asked = name.replace(/^tasks\./, "");
  const isAskedName = (candidate: string) => candidate.toLowerCase() === asked;
  const stack = owningStack(name, view);
  const all = networks.flatMap((network) => {
    const owners = network
      .owners(asked, stack)
      .map(({ service, name: own }) =>
        service && [service.name, ...service.aliases].some(isAskedName) ? service.name : own,
      );
    return [...new Set(owners)].sort().map((owner) => ({ name: owner, network: network.name }));
  });
  return all.map((owner) => ({ ...owner, isAnswer: owner.network === all[0]?.network }));
}
