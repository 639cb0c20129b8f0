/**
 * Gives pinned replicas the host names that they had under Compose. The managers keep a name once a task has had it
 * (`swarm/manager/deciding/volumes/pins/host-names.ts`).
 */
import { isGeneratedHostname, mayInspectItself } from "../../../swarm/specs/generated-hostname.ts";
import type { ServiceDraft, StackDraft } from "./draft.ts";

/** Other slots get an empty name from the template, so their nodes choose one. */
const hostnameOfSlot = (slot: number, name: string): string => `{{if eq .Task.Slot "${slot}"}}${name}{{end}}`;
const adoptedHostnames = /^(?:\{\{if eq \.Task\.Slot "\d+"\}\}[0-9a-f]{12}\{\{end\}\})+$/;

/** Runs after the placement, which decides whether the service is pinned. */
export function adoptHostnames(service: ServiceDraft, { swarm, findings }: StackDraft): void {
  const { source, existing, fields, place } = service;
  if (source.hostname || !service.getsDefaults) return;
  const deployed = existing?.TaskTemplate.ContainerSpec.Hostname ?? "";
  // Dropping the names from the spec would replace the tasks.
  if (adoptedHostnames.test(deployed)) fields.hostname = deployed;
  const isPinned = { ...service.labels, ...source.deploy.labels }["skein.placement.stay"] === "true";
  if (existing || !isPinned || mayInspectItself(service.storage)) return;

  const containers = swarm.containers
    .filter(({ service: owner, replica }) => owner === service.name && Number.isSafeInteger(replica) && replica > 0)
    .filter(({ hostname }) => isGeneratedHostname(hostname))
    .toSorted((a, b) => a.replica - b.replica);
  if (containers.length === 0) return;
  const names = containers.map(({ hostname }) => hostname).join(", ");
  const warn = (reason: string) =>
    findings.note(
      place,
      `warning: its host name changes from ${names}, because ${reason}; if its data depends on that name, set hostname`,
    );
  if (fields.hostname) warn(`it reaches itself as ${fields.hostname}`);
  else if (new Set(containers.map(({ replica }) => replica)).size < containers.length)
    warn("Compose has containers for it on several nodes");
  else {
    fields.hostname = containers.map(({ replica, hostname }) => hostnameOfSlot(replica, hostname)).join("");
    findings.note(place, `keeps the host name that it had under Compose: ${names}`);
  }
}
