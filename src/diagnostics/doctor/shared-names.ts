/** Finds DNS names that services of different stacks have on the same network. Pure. */
import { isProxyNetwork } from "../../base/net/https-labels.ts";
import { STACK_LABEL } from "../../base/policy/identity.ts";
import { shown } from "../../base/text.ts";
import { nameOf } from "../../swarm/status/names.ts";
import type { SwarmFacts } from "./facts.ts";

const MAX_NOTES = 10;

/** These are only notes, because a proxy's network often has a `web` of every stack, and nothing uses that name. */
export function sharedNameNotes({ services, networks }: Pick<SwarmFacts, "services" | "networks">): string[] {
  const networkNames = new Map(networks.map((network) => [network.id, nameOf(network)]));
  // The HTTPS proxy's network has no DNS names.
  const nameless = networks.find(({ spec }) => isProxyNetwork(spec?.annotations?.labels))?.id;
  const uses = services.flatMap((service) =>
    (service.spec?.task?.networks ?? [])
      .filter(({ target }) => target !== nameless)
      .flatMap(({ target, aliases }) =>
        [...new Set([nameOf(service), ...aliases].map((alias) => alias.toLowerCase()))].map((alias) => ({
          place: `\`${alias}\` on network ${networkNames.get(target) ?? target}`,
          stack: service.spec?.annotations?.labels[STACK_LABEL] ?? "",
          service: nameOf(service),
        })),
      ),
  );
  const notes = [...Map.groupBy(uses, ({ place }) => place)].flatMap(([place, users]) => {
    if (new Set(users.map(({ stack }) => stack)).size < 2) return [];
    const names = users.map(({ service }) => service).sort();
    return `Services of different stacks have the name ${place}: ${shown(names)}. A client there may reach any of them, so use a full name such as ${names[0]}.`;
  });
  const more = notes.length - MAX_NOTES;
  return more > 0 ? [...notes.sort().slice(0, MAX_NOTES), `Stacks share ${more} more names.`] : notes.sort();
}
