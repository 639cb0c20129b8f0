/** Builds the service list of `docker network inspect --verbose`. Pure. */
import { ownFirst } from "../discovery/participants.ts";
import type { Participant } from "../discovery/records.ts";
import type { VerboseService } from "../types.ts";

export function verboseOf(participants: readonly Participant[]): VerboseService[] {
  const services = new Map<string, { vip: string; ports: Set<string>; tasks: VerboseService["tasks"] }>();
  for (const p of ownFirst(participants)) {
    const name = p.service?.name ?? "";
    const entry = services.get(name) ?? { vip: p.service?.vip ?? "", ports: new Set(), tasks: [] };
    services.set(name, entry);
    for (const port of p.service?.ingressPorts ?? []) {
      entry.ports.add(`Target: ${port.targetPort}, Publish: ${port.publishedPort}`);
    }
    entry.tasks.push({ name: p.name, endpointId: p.endpointId, endpointIp: p.address, hostIp: p.hostAddress });
  }
  return [...services].map(([name, { vip, ports, tasks }]) => ({ name, vip, ports: [...ports], tasks }));
}
