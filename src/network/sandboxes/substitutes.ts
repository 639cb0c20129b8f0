/** Whether other tasks take the new connections of a task that is being drained. Pure. */
import type { Participant } from "../discovery/records.ts";
import type { EndpointState } from "../state.ts";

/**
 * True if another serving task of the service is reached in every way that this endpoint was: on its network, at this
 * node for a port with the policy `local`, and by `hostname`, which clients use for one replica when it is a template.
 */
export function hasSubstitute(
  { id, service }: Pick<EndpointState, "id" | "service">,
  participants: readonly Participant[],
  hostname: string,
): boolean {
  const needsLocal = service?.ingressPorts.some(({ local }) => local) ?? false;
  return participants.some(
    (candidate) =>
      candidate.endpointId !== id &&
      !candidate.draining &&
      !candidate.starting &&
      candidate.service?.id === service?.id &&
      (candidate.local || !needsLocal) &&
      (hostname === "" || candidate.aliases.includes(hostname)),
  );
}
