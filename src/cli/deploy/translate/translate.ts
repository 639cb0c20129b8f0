/** Translates a Compose project into a stack file. This file does no I/O. */

import { withoutEmptyPassword } from "../../../base/net/https-labels.ts";
import { STACK_LABEL } from "../../../base/policy/identity.ts";
import { translateContainer } from "./container.ts";
import { keepFilePermissions, translateContents, warnOfWrittenContents } from "./contents.ts";
import { deferJob } from "./deferred-jobs.ts";
import { isSocketMount, type ServiceDraft, type StackDraft } from "./draft.ts";
import type { DeployFindings } from "./findings.ts";
import { adoptHostnames } from "./host-names.ts";
import { translateDomains } from "./https.ts";
import { translateImage } from "./images.ts";
import { DEPLOY_NODE_LABEL, deployedState, swarmServiceName, type TranslationInputs } from "./inputs.ts";
import { keyRules } from "./key-table.ts";
import { translateLifecycle } from "./lifecycle.ts";
import { adoptForDisabledServices, translateMounts, translateVolumes } from "./mounts.ts";
import { isSwarmName, stackServiceKey } from "../../../base/compose-names.ts";
import { isOnHostNetwork, translateAttachments, translateNetworks } from "./networks.ts";
import { isManagerNode } from "./nodes.ts";
import { locateProject } from "./paths.ts";
import { translatePlacement } from "./placement.ts";
import { translatePorts } from "./ports.ts";
import type { ComposeProject, ComposeService } from "./project.ts";
import { checkValueTemplates } from "./templates.ts";

export const composeImageName = (project: ComposeProject, service: string): string =>
  project.services[service]?.image || `${project.name}-${service}`.toLowerCase();

export function translateProject(inputs: TranslationInputs, findings: DeployFindings): StackDraft {
  const services = Object.entries(inputs.project.services).map(([name, source]) => startDraft(name, source, inputs));
  const stack: StackDraft = {
    ...inputs,
    findings,
    services,
    location: locateProject(services, inputs),
    paths: [],
    objects: { networks: {}, volumes: {}, secrets: {}, configs: {} },
    inlineFiles: new Map(),
    adoptions: new Map(),
  };
  if (stack.services.length === 0) findings.fail("services", "no service is enabled; add one, or use --profile");
  translateNetworks(stack);
  translateVolumes(stack);
  translateContents(stack);
  for (const service of stack.services) {
    if (!service.getsDefaults)
      findings.note(service.place, "skein deploy did not create this service, so it gets no added defaults");
    reportRenaming(service, stack);
    translateContainer(service, stack);
    keepFilePermissions(service, stack);
    translateAttachments(service, stack);
    translateDomains(service, stack);
    translatePorts(service, stack);
    translateMounts(service, stack);
    translateLifecycle(service, stack);
    deferJob(service, stack);
    if (readsContainerLabels(service, stack)) {
      findings.note(
        service.place,
        "warning: this proxy finds only the containers on its own node, and will miss tasks on others. " +
          "Use its Swarm provider (Traefik: --providers.swarm), and move the routing labels to deploy.labels",
      );
    }
  }
  warnOfWrittenContents(stack);
  adoptForDisabledServices(stack);
  translatePlacement(stack);
  for (const service of stack.services) adoptHostnames(service, stack);
  for (const service of stack.services) translateImage(service, stack);
  for (const service of stack.services) checkValueTemplates(service, stack);
  return stack;
}

function reportRenaming({ name, place }: ServiceDraft, { project, services, findings }: StackDraft): void {
  const key = stackServiceKey(project, name);
  if (key === name) return;
  const renamed = `becomes ${swarmServiceName(project, name)}, because a swarm cannot use its name`;
  const rival = services.find((service) => service.name !== name && stackServiceKey(project, service.name) === key);
  if (!isSwarmName(swarmServiceName(project, name)))
    findings.fail(`project ${project.name}`, "its name leaves no room for its services' names; shorten it with -p");
  else if (rival) findings.fail(place, `${renamed}, and ${rival.name} has that name too; rename one of them`);
  else findings.note(place, `${renamed}; other services still reach it as ${name}`);
}

/**
 * The ID of the node on which the stack was first deployed, or else of the manager on which it ran under Compose, or else
 * of the current node.
 */
function firstDeployNode({ project, swarm }: TranslationInputs): string {
  const labelled = swarm.services.map(
    ({ Spec: { Labels } }) => Labels[STACK_LABEL] === project.name && Labels[DEPLOY_NODE_LABEL],
  );
  const inCompose = swarm.containers.map(({ nodeId }) => nodeId).filter((id) => isManagerNode(id, swarm));
  const candidates = [labelled, [swarm.record?.nodeId], inCompose.includes(swarm.nodeId) ? [] : inCompose];
  const [node] = candidates.flatMap((ids) => swarm.nodes.filter(({ id }) => ids.includes(id)));
  return node?.id ?? swarm.nodeId;
}

function startDraft(name: string, given: ComposeService, inputs: TranslationInputs): ServiceDraft {
  const { project } = inputs;
  const source = { ...given, deploy: { ...given.deploy, labels: withoutEmptyPassword(given.deploy.labels) } };
  const { existing, recordedNodeId, getsDefaults } = deployedState(project, inputs.swarm, name);
  const homeNodeId = recordedNodeId ?? firstDeployNode(inputs);
  const image = inputs.images.get(name) ?? { reference: composeImageName(project, name), isBuilt: !!source.build };
  const passed = Object.entries(source.raw).filter(
    ([key]) => keyRules.get(`services.${key}`)?.treatment === "passed on",
  );
  const references = (kind: "secrets" | "configs") =>
    source[kind].map(({ raw, mode }) => {
      // Compose writes out a secret's default target. Omit it unless the deployed service has it too, because the
      // difference would restart a service that `stack deploy` has created.
      const isDefault = kind === "secrets" && raw.target === `/run/secrets/${raw.source}`;
      const isSpelledOut = existing?.TaskTemplate.ContainerSpec.Secrets.some(({ File }) => File.Name === raw.target);
      return { ...raw, mode, ...(isDefault && !isSpelledOut && { target: undefined }) };
    });
  return {
    name,
    place: `${source.isFromJobs ? "jobs" : "services"}.${name}`,
    source,
    existing,
    getsDefaults,
    takesNewDefaults: getsDefaults && (!existing || inputs.replacedAnyway?.has(existing.Name) === true),
    homeNodeId,
    image,
    replicas: source.deploy.replicas ?? source.scale ?? 1,
    usesHostNetwork: isOnHostNetwork(source, project),
    fields: {
      image: image.reference,
      ...Object.fromEntries(passed),
      volumes: [],
      secrets: references("secrets"),
      configs: references("configs"),
    },
    deploy: { ...source.deploy.raw },
    labels: {
      ...(getsDefaults && { [DEPLOY_NODE_LABEL]: homeNodeId }),
      ...(image.isBuilt && { "skein.image.source": "swarm" }),
    },
    constraints: [...source.deploy.placement.constraints],
    platforms: [],
    swap: {},
    networksWithoutAlias: [],
    ports: [],
    storage: [],
    extension: {},
  };
}

function readsContainerLabels({ source, storage }: ServiceDraft, { services }: StackDraft): boolean {
  const variables = Object.entries(source.environment).map(([name, value]) => `${name}=${value}`);
  const settings = [...(source.entrypoint ?? []), ...source.command, ...variables].join(" ");
  if (/providers[._]docker[._]swarmmode(?![= ]false)|providers[._]docker[= ]false/i.test(settings)) return false;
  if (/providers[._]docker/i.test(settings)) return true;
  // The provider may be set in a file, so the routing labels of containers are evidence too.
  const hasRoutes = services.some((service) =>
    Object.keys(service.source.labels).some((label) => /^(?:traefik\.|caddy)/.test(label)),
  );
  const reachesEngine = "DOCKER_HOST" in source.environment || storage.some(isSocketMount);
  return (
    (reachesEngine && /nginx-proxy(?![\w-])|docker-gen/.test(source.image)) ||
    (hasRoutes && /(?:traefik|caddy-docker-proxy)(?:[:@]|$)/.test(source.image))
  );
}
