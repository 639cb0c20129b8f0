/** Translates what follows from a service's image: the record of it, the nodes that can run it, and warnings. */
import { splitDomain } from "../../../base/image-reference.ts";
import { labelValue } from "../../../base/labels/values.ts";
import { normalPlatform, parsePlatform } from "../../../base/platform.ts";
import { isSocketMount, type ServiceDraft, type StackDraft } from "./draft.ts";
import type { DeployedService, SurveyedNode } from "./inputs.ts";

const RECORD_LABEL = "skein.deployed.image";
export const OPENS_DATA = "will open this service's data. It may be a new major version, so make a backup first";

/** The image that the last deploy gave a service, as the stack file spelled it, and the record of that if it has one. */
export function imageOfLastDeploy(spec: DeployedService["Spec"] | undefined) {
  const record = labelValue(spec?.Labels, RECORD_LABEL);
  return { reference: spec?.Labels["com.docker.stack.image"] ?? "", record };
}

export const nodeArchitecture = ({ traits }: SurveyedNode): string =>
  normalPlatform(traits?.platform ?? {}).architecture;

const withoutDigest = (reference: string): string => reference.replace(/@.*/, "");

/** Runs after the placement. A service whose image stays keeps its record and its platforms, even if it has none. */
export function translateImage(service: ServiceDraft, stack: StackDraft): void {
  const { image, existing, labels, getsDefaults } = service;
  const { change } = image;
  if (!change) {
    const record = existing?.Labels[RECORD_LABEL];
    if (record) labels[RECORD_LABEL] = record;
    if (getsDefaults && !choosesArchitecture(service))
      service.platforms.push(...(existing?.TaskTemplate.Placement.Platforms ?? []));
    return;
  }
  if (getsDefaults) labels[RECORD_LABEL] = `${change.id} ${new Date(change.atMs).toISOString()}`;
  const architectures = [...new Set(change.platforms.map((platform) => parsePlatform(platform).architecture))].sort();
  // An image that fits no node may still run there, as a 32-bit or an emulated one does under Compose.
  const fitsSomeNode = stack.swarm.nodes.some((node) => architectures.includes(nodeArchitecture(node)));
  if (getsDefaults && fitsSomeNode && !choosesArchitecture(service))
    service.platforms.push(...architectures.map((Architecture) => ({ Architecture, OS: "linux" })));
  warnOfUpgrade(service, stack);
  if (change.needsCredentials) warnOfCredentials(service, architectures, stack);
}

const choosesArchitecture = ({ constraints }: ServiceDraft): boolean =>
  constraints.some((constraint) => /^\s*node\.platform\.arch/i.test(constraint));

function warnOfUpgrade({ image, existing, labels, source, storage, place }: ServiceDraft, { findings }: StackDraft) {
  const name = withoutDigest(image.reference);
  const isPinned = labelValue({ ...labels, ...source.deploy.labels }, "skein.placement.stay") === "true";
  const hasData = isPinned || storage.some((mount) => mount.isWritable && !isSocketMount(mount));
  if (!hasData || name !== withoutDigest(imageOfLastDeploy(existing).reference)) return;
  findings.note(`${place}.image`, `warning: ${name} now names another image, which ${OPENS_DATA}`);
}

/** Skein nodes get a private image from the manager, which has it only for its own architecture. */
function warnOfCredentials(service: ServiceDraft, architectures: readonly string[], { swarm, findings }: StackDraft) {
  const own = swarm.nodes.filter(({ id }) => id === swarm.nodeId).map(nodeArchitecture);
  const needsRegistry = (node: SurveyedNode) =>
    node.runsDocker || (architectures.includes(nodeArchitecture(node)) && !own.includes(nodeArchitecture(node)));
  const names = swarm.nodes.filter((node) => node.acceptsTasks && needsRegistry(node)).map(({ name }) => name);
  if (names.length === 0) return;
  findings.note(
    `${service.place}.image`,
    `warning: ${names.join(", ")} can get it only from ${splitDomain(service.image.reference).domain}; ` +
      "if it is private, add --with-registry-auth",
  );
}
