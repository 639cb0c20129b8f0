/** Refuses an override file that opens a port, unless the user has chosen it. Such files are written for development. */
import { relative } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { shellWord } from "../../base/quoting.ts";
import type { LoadedProject } from "./compose.ts";
import type { ServiceDraft, StackDraft } from "./translate/draft.ts";
import { isOnHostNetwork } from "./translate/networks.ts";
import type { ComposeProject } from "./translate/project.ts";

export async function checkOverridePorts(
  { override }: LoadedProject,
  { services, findings }: StackDraft,
): Promise<void> {
  if (!override || services.every((service) => openedBy(service, undefined).length === 0)) return;
  // If the main file is no project by itself, all ports count as the override's.
  const main = await override.readMain().catch(() => undefined);
  const [first, second] = [override.main, override.path].map((path) => shellWord(relative("", path)));
  for (const service of services) {
    const opened = openedBy(service, main);
    if (opened.length === 0) continue;
    findings.fail(
      service.place,
      `${second}, which Compose found automatically, would open ${opened.join(", ")} on the swarm's nodes. ` +
        `To deploy without that file, add -f ${first}; to deploy with it, add -f ${first} -f ${second}`,
    );
  }
}

/** Describes what the service opens beyond the main file and the deployed service. */
function openedBy(service: ServiceDraft, main: ComposeProject | undefined): string[] {
  const { name, source, existing, usesHostNetwork } = service;
  const own = main?.services[name];
  if (usesHostNetwork) {
    // Only on the host's network and the default bridge, a stack's service has no alias.
    const wasOnHost = existing?.TaskTemplate.Networks.every(({ Aliases }) => Aliases.length === 0);
    return wasOnHost || (main && own && isOnHostNetwork(own, main)) ? [] : ["all its ports, with the host's network,"];
  }
  const added = source.ports.filter((port) => !own?.ports.some((other) => isDeepStrictEqual(port, other)));
  return (service.ports.length > 0 ? added : [])
    .filter((port) => !isDeployed(port, service))
    .map(({ published, target, protocol }) => `port ${published || target}/${protocol || "tcp"}`);
}

function isDeployed(
  port: ServiceDraft["source"]["ports"][number],
  { existing, labels, source }: ServiceDraft,
): boolean {
  const published = Number.parseInt(port.published ?? "", 10) || 0;
  const protocol = port.protocol || "tcp";
  const wanted = { ...labels, ...source.deploy.labels };
  const addressLabels = ["", `.${published}`, `.${published}/${protocol}`].map(
    (part) => `skein.publish${part}.address`,
  );
  return (
    existing?.EndpointSpec.Ports.some(
      ({ PublishedPort, TargetPort, Protocol }) =>
        PublishedPort === published && TargetPort === port.target && Protocol === protocol,
    ) === true && addressLabels.every((label) => existing.Labels[label] === wanted[label])
  );
}
