/** Finds what would stop a deploy halfway or harm its data: Compose's containers, and names and ports in use. */

import { swarmNetworkName } from "../../../base/compose-names.ts";
import { containerLabelProblem, labelProblem } from "../../../base/labels/validate.ts";
import { STACK_LABEL } from "../../../base/policy/identity.ts";
import { shellWord } from "../../../base/quoting.ts";
import { mustComplete, type ServiceDraft, type StackDraft } from "./draft.ts";
import { surveyedNodeName, swarmServiceName } from "./inputs.ts";
import { isPredefinedNetwork } from "./networks.ts";
import { checkOtherWriters } from "./other-writers.ts";

/**
 * Adds the swarm's conflicts to the findings. Of the services that have left the file, the deploy first removes those in
 * `removed`, and keeps those in `leftOver`.
 */
export function findConflicts(stack: StackDraft, removed: readonly string[], leftOver: readonly string[]): void {
  checkOtherWriters(stack, leftOver);
  checkNames(stack);
  checkPorts(stack, removed);
  checkExternalObjects(stack);
  checkReservedMemory(stack);
}

/** Under Compose a reservation is a soft limit, so a working project may reserve more than its node has. */
function checkReservedMemory(stack: StackDraft): void {
  const { project, services, swarm, findings } = stack;
  const reserved = ({ source, replicas }: ServiceDraft) =>
    replicas * (source.deploy.resources.reservations.memory || source.mem_reservation);
  const servers = services.filter(
    (service) => reserved(service) > 0 && !mustComplete(service, stack) && !service.source.deploy.mode.endsWith("-job"),
  );
  for (const { id, name, memoryBytes } of swarm.nodes) {
    const tied = servers.filter(
      ({ constraints }) => swarm.nodes.length === 1 || constraints.includes(`node.id==${id}`),
    );
    const total = tied.reduce((sum, service) => sum + reserved(service), 0);
    if (!memoryBytes || total <= memoryBytes || tied.every(({ existing }) => existing)) continue;
    findings.fail(
      `project ${project.name}`,
      `${name} has ${Math.ceil((total - memoryBytes) / 2 ** 20)} MiB less memory than is reserved for ` +
        `${tied.map((service) => service.name).join(", ")}. Unlike Compose, a swarm starts only the tasks that fit; ` +
        "lower mem_reservation or deploy.resources.reservations",
    );
  }
}

export function checkComposeRemains({ project, swarm, findings }: StackDraft): void {
  const declared = Object.values(project.volumes).map(({ name }) => name);
  const ownNetworks = Object.values(project.networks).flatMap(({ name, external }) => (external ? [] : name));
  const isLocal = (name: string) => swarm.networks.some(({ Name, Scope }) => Name === name && Scope === "local");
  const command = (start: string, names: readonly string[]) =>
    names.length > 0 ? [`${start} ${names.map(shellWord).join(" ")}`] : [];

  for (const node of swarm.nodes) {
    const containers = swarm.containers.filter(({ nodeId }) => nodeId === node.id);
    const running = containers.filter(({ isRunning }) => isRunning).map(({ name }) => name);
    // After a reboot, such a container would write to its volume beside the task.
    const returning = containers.filter(({ startsAtBoot }) => startsAtBoot).map(({ name }) => name);
    const networks = ownNetworks.filter((name) => (node.id === swarm.nodeId ? isLocal(name) : running.length > 0));
    const commands = [
      ...command("docker stop", running),
      ...command("docker update --restart=no", returning),
      ...command("docker network rm", networks),
    ];
    if (commands.length === 0) continue;
    const state = running.length > 0 ? "still runs under Compose" : "has containers or networks in the swarm's way";
    const hasAnonymous = containers.some(({ volumes }) => volumes.values().some((name) => !declared.includes(name)));
    const caution = hasAnonymous ? " Do not remove its containers yet: they identify its anonymous volumes." : "";
    findings.fail(
      `project ${project.name}`,
      `it ${state} on ${surveyedNodeName(swarm, node.id)}.${caution} ` +
        `To keep its data, run this there, and deploy again: ${commands.join(" && ")}`,
    );
  }
}

function checkNames({ project, services, findings }: StackDraft): void {
  for (const { place, existing, source, labels } of services) {
    if (existing && existing.Labels[STACK_LABEL] !== project.name)
      findings.fail(place, `the service ${existing.Name} exists outside this stack; choose another name`);
    // The managers repeat this check, but only after the builds.
    const all = { ...labels, ...source.deploy.labels };
    const problem = !existing && (labelProblem("service", all) ?? containerLabelProblem(source.labels, {}, all));
    if (problem) findings.fail(place, problem);
  }
}

function checkPorts({ project, services, swarm, findings }: StackDraft, removed: readonly string[]): void {
  const running = swarm.services
    .filter(({ Spec }) => !removed.includes(Spec.Name))
    .flatMap(({ Spec, Endpoint }) =>
      [...Spec.EndpointSpec.Ports, ...Endpoint.Ports].map(({ PublishedPort, Protocol, PublishMode }) => ({
        owner: Spec.Name,
        port: `${PublishedPort}/${Protocol}`,
        mode: PublishMode,
        isRunning: true,
      })),
    );
  const uses = Map.groupBy(running, ({ port }) => port);
  for (const { name, place, ports } of services) {
    const owner = swarmServiceName(project, name);
    for (const { published, protocol, mode } of ports) {
      if (!published) continue;
      const port = `${published}/${protocol}`;
      const others = uses.get(port) ?? [];
      const rival = others.find((use) =>
        use.owner === owner ? !use.isRunning : use.mode !== "host" || mode !== "host",
      );
      if (rival) {
        const remedy = "choose another port, or free it first (--prune removes a service that has left the file)";
        findings.fail(`${place}.ports`, `${rival.owner} already publishes ${port} in the swarm; ${remedy}`);
      }
      uses.set(port, [...others, { owner, port, mode, isRunning: false }]);
    }
  }
}

function checkExternalObjects({ project, swarm, services, findings }: StackDraft): void {
  for (const [key, { name: declared, external }] of Object.entries(project.networks)) {
    const name = swarmNetworkName(declared);
    const exists = swarm.networks.some(({ Name, Scope }) => Name === name && Scope === "swarm");
    if (!external || exists || isPredefinedNetwork(name)) continue;
    const remedy = `docker network create --driver overlay --attachable ${shellWord(name)}`;
    findings.fail(`networks.${key}`, `the swarm has no network ${name}; create it: ${remedy}`);
  }
  for (const kind of ["secrets", "configs"] as const) {
    for (const [key, { name, external }] of Object.entries(project[kind])) {
      if (external && !swarm.contents[kind].includes(name))
        findings.fail(`${kind}.${key}`, `${name} is not among the swarm's ${kind}; create it first`);
    }
  }
  // For a missing external volume, Compose refuses to start, but a node would silently create an empty one.
  for (const [key, { name, external }] of Object.entries(project.volumes)) {
    if (!external || swarm.volumeNodes.has(name) || name.includes("{{")) continue;
    const isMounted = services.some(({ existing }) =>
      existing?.TaskTemplate.ContainerSpec.Mounts.some(({ Source }) => Source === name),
    );
    const reason = `no node has reported the volume ${name}; correct the name, or create the volume`;
    if (!isMounted) findings.refuse(`volumes.${key}.external`, "volumes.external", reason);
  }
}
