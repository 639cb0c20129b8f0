/** Sets `causedBy` on findings whose cause is known. Findings that merely occur together are not linked. Pure. */
import type { ServiceRow } from "../rows/types.ts";
import type { Finding } from "./types.ts";

/**
 * Maps the code of a node's finding to the code of its possible cause on the same node. An expired certificate is not
 * listed as a cause of `node-down`, because the certificate of a host that is switched off expires too.
 */
const nodeCauses = new Map([
  ["node-down", "manager-session"],
  ["manager-session", "certificate-expired"],
]);

/**
 * Links each service's finding to the finding of a node or service that it waits for. `findings` must therefore include
 * the nodes' findings.
 */
export function withServiceCauses(
  findings: readonly Finding[],
  services: readonly Pick<ServiceRow, "id" | "name" | "waitsFor">[],
): Finding[] {
  const byId = new Map(findings.map((found) => [found.id, found]));
  const states = new Map(services.map((service) => [`service/${service.id}`, service]));
  const idsByName = new Map(services.map(({ id, name }) => [name, `service/${id}`]));
  return findings.map((found) => {
    const { nodes = [], services: prerequisites = [] } = states.get(found.id)?.waitsFor ?? {};
    const candidates = [
      ...nodes.flatMap((id) => [`node/${id}`, `disks/${id}`]),
      ...prerequisites.flatMap((name) => idsByName.get(name) ?? []),
    ].flatMap((id) => byId.get(id) ?? []);
    const cause = candidates.find(({ level }) => level === "bad") ?? candidates[0];
    return cause ? { ...found, causedBy: cause.id, remedy: remedyGiven(cause, found) } : found;
  });
}

/** A placement is not at fault if the node that fits it is only unavailable. */
function remedyGiven(cause: Finding, { code, remedy }: Finding): string {
  if (code !== "service-placement" || cause.id !== `node/${cause.about}`) return remedy;
  const action = cause.code === "node-inactive" ? `Run \`${cause.remedy.split("`")[1]}\`` : `Bring ${cause.name} back`;
  return `${action}, or provide another node that fits the service.`;
}

/** Links findings about the same node according to `nodeCauses`, if the doctor's probes found why the node is down. */
export function withNodeCauses(findings: readonly Finding[]): Finding[] {
  const byNode = Map.groupBy(findings, ({ about }) => about);
  return findings.map((found) => {
    const code = nodeCauses.get(found.code);
    const cause = code && byNode.get(found.about)?.find((other) => other.code === code);
    return cause ? { ...found, causedBy: cause.id } : found;
  });
}
