/**
 * Senders of datagrams that were there before a port was published. The tables are asked for the first packet of a
 * connection only, and one that ended at this host itself, because nothing was published yet, lives as long as its sender
 * goes on: who tells of logs or figures would not be heard again after the container is started anew. So it is forgotten
 * when the tables are in place, and its next packet is translated. What already is translated, or only passes by, stays.
 */
import { plainIp } from "../../base/net/address.ts";
import { messageOf } from "../../base/errors.ts";
import { openConntrack } from "../../kernel/netfilter/conntrack.ts";
import type { Core } from "../core.ts";
import type { EndpointState, NamespaceKey } from "../state.ts";

const IPPROTO_UDP = 17;
/** To read about so many entries takes as long as the kernel's walk through its table. */
const ENTRIES_PER_WALK = 2_000;

/** Ports that a namespace translates from now on. */
export async function flushUntranslated(
  core: Core,
  origDstPorts: ReadonlySet<number>,
  key: NamespaceKey = "host",
): Promise<void> {
  const namespace = core.namespaces.find(key);
  if (origDstPorts.size === 0 || !namespace) return;
  try {
    using conntrack = openConntrack(namespace.ns);
    const addresses = namespace.rtnl.addrs();
    for (const family of [4, 6] as const) {
      const replySrc = addresses.filter((one) => one.family === family).map(({ address }) => address);
      if (replySrc.length === 0) continue;
      await conntrack.flush({ family, protocol: IPPROTO_UDP, origDstPorts, replySrc });
    }
  } catch (error) {
    core.log.warn(
      "failed to flush conntrack entries for newly published UDP ports; existing senders may not reach them for a while",
      { error: messageOf(error) },
    );
  }
}

/**
 * Translations outlive their rule, and would lead the next user's clients astray. Only when the rule is out of the kernel, or a
 * sender's next packet makes them anew; and before the addresses are another container's.
 */
export async function flushTranslated(core: Core, endpoints: readonly EndpointState[]): Promise<void> {
  try {
    using conntrack = openConntrack();
    for (const [family, field] of [
      [4, "ipv4"],
      [6, "ipv6"],
    ] as const) {
      const addresses = endpoints.filter((endpoint) => endpoint[field]).map((endpoint) => plainIp(endpoint[field]));
      if (addresses.length === 0) continue;
      // For one address the kernel picks the entries itself; for several it hands over all.
      const together = conntrack.count() < addresses.length * ENTRIES_PER_WALK;
      for (const replySrc of together ? [addresses] : addresses) await conntrack.flush({ family, replySrc });
    }
  } catch (error) {
    core.log.warn(
      "failed to flush conntrack entries for a stopped container's ports; UDP packets may be lost for a while",
      { endpoints: endpoints.map(({ name }) => name).join(", "), error: messageOf(error) },
    );
  }
}
