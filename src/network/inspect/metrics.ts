/** Network metrics. They are scraped often, so they use only in-memory state and never query the kernel. */
import type { Core } from "../core.ts";
import type { Participant } from "../discovery/records.ts";
import type { BackendCount } from "./types.ts";

export function backendCounts(
  networks: Core["networks"],
  participants: (networkId: string) => readonly Participant[],
): BackendCount[] {
  const found = new Map<string, { service: string; network: string; serving: number; draining: number }>();
  for (const { spec } of networks.values()) {
    if (spec.scope !== "swarm") continue;
    for (const { service, draining, starting } of participants(spec.id)) {
      if (!service || starting) continue;
      // Group by name: a recreated service coexists with its predecessor's tasks for a while.
      const key = `${service.name} ${spec.name}`;
      const entry = found.get(key) ?? { service: service.name, network: spec.name, serving: 0, draining: 0 };
      entry[draining ? "draining" : "serving"]++;
      found.set(key, entry);
    }
  }
  return [...found.values()];
}
