/** Translates a project's networks, and the names that services have on them. */

import { STACK_LABEL } from "../../../base/policy/identity.ts";
import { derivedName, type ServiceDraft, type StackDraft } from "./draft.ts";
import { isFalseValue } from "./jobs.ts";
import { stackServiceKey, swarmNetworkName } from "../../../base/compose-names.ts";
import type { ComposeProject, ComposeService } from "./project.ts";

export const isPredefinedNetwork = (name: string): boolean => name === "host" || name === "bridge";

export function translateNetworks({ project, swarm, objects, findings }: StackDraft): void {
  for (const [key, network] of Object.entries(project.networks)) {
    const { driver } = network;
    const name = swarmNetworkName(network.name);
    const place = `networks.${key}`;
    if (name !== network.name) findings.note(place, `becomes ${name}, because a swarm cannot use its name`);
    const existing = swarm.networks.find(({ Name, Scope }) => Name === name && Scope === "swarm");
    if (existing && network.internal && !existing.Internal) {
      const reason = `${name} exists and is not internal, which cannot be changed; give the network another name`;
      findings.refuse(`${place}.internal`, "networks.internal", reason);
    }
    // As in Compose, projects that give their networks the same name share one.
    if (network.external || (existing && existing.Labels[STACK_LABEL] !== project.name)) {
      objects.networks[key] = { name, external: true };
      continue;
    }
    if (!existing && !["", "bridge", "overlay"].includes(driver)) {
      const reason = `a ${driver} network needs settings on each node; create it, and declare it \`external\``;
      findings.refuse(`${place}.driver`, "networks.driver", reason);
    }
    const options = Object.entries(network.driver_opts).filter(([option]) => {
      if (!option.startsWith("com.docker.network.bridge.")) return true;
      const reason = "an overlay network lacks this option; use `internal`, a port's address or a network policy";
      findings.refuse(`${place}.driver_opts (${option})`, "networks.driver_opts", reason);
      return false;
    });
    objects.networks[key] = { ...network.raw, name, driver: "overlay", driver_opts: Object.fromEntries(options) };
  }
}

export function translateAttachments(service: ServiceDraft, stack: StackDraft): void {
  const { source, fields } = service;
  const mode = source.network_mode;
  if (isPredefinedNetwork(mode) || mode === "none") {
    const key = derivedName(stack.project.name, service.name, mode).slice(0, 63);
    stack.objects.networks[key] = mode === "none" ? { name: key, internal: true } : { name: mode, external: true };
    fields.networks = [key];
    return;
  }
  if (mode !== "") {
    const reason = `a task cannot use the network of ${mode}; connect the services through \`networks\``;
    stack.findings.refuse(`${service.place}.network_mode`, "services.network_mode", reason);
  }
  const linkedAs = stack.services
    .flatMap((client) => client.source.links.map((link) => link.split(":")))
    .flatMap(([target, alias]) => (target === service.name && alias ? alias : []));
  // The CLI adds the service's key itself.
  const added = [service.name, source.container_name || defaultContainerName(service, stack), ...linkedAs].filter(
    (alias) => alias !== "" && alias !== stackServiceKey(stack.project, service.name),
  );
  fields.networks = Object.fromEntries(
    Object.entries(source.networks).map(([key, { raw, aliases }]) => {
      const { use_service_name_alias, ...options } = raw;
      const network = stack.project.networks[key]?.name ?? "";
      const omitsName = isFalseValue(use_service_name_alias) && !aliases.includes(service.name);
      if (omitsName) service.networksWithoutAlias.push(swarmNetworkName(network));
      const own = isPredefinedNetwork(network) ? [] : added.filter((alias) => !omitsName || alias !== service.name);
      const names = [...new Set([...aliases, ...own])];
      return [key, { ...options, ...(names.length > 0 && { aliases: names }) }];
    }),
  );
  const declared = Object.values(source.networks).flatMap(({ aliases }) => aliases);
  resolveOwnName(service, [service.name, ...added, ...declared], stack);
}

const namedHosts = (words: readonly string[]): string[] =>
  words.join(" ").match(/(?<=:\/\/|\s-h ?|host[= ])[\w.-]+(?![\w.-]|:[^\s/]*@)|(?<![\w./-])[\w.-]+(?=:\d)/gi) ?? [];

/**
 * Under Compose, a container can listen on its service's name and check its health through it. On a swarm, the name is
 * a virtual IP, which leads to any healthy task. As the host name, it gets the task's address in `/etc/hosts`.
 */
function resolveOwnName(service: ServiceDraft, names: readonly string[], { findings }: StackDraft): void {
  const { source, existing, place } = service;
  if (!service.getsDefaults || service.usesHostNetwork) return;
  const ownName = (hosts: readonly string[]) => hosts.find((host) => names.includes(host) && host.length < 64);
  const checked = ownName(namedHosts(source.healthcheck.test));
  const variables = Object.entries(source.environment).map((entry) => entry.join("="));
  const used = checked ?? ownName(namedHosts([...(source.entrypoint ?? []), ...source.command, ...variables]));
  // Replicas may rely on distinct host names, and a new host name would restart a service that has not changed.
  const isSingle = service.replicas <= 1 && !source.deploy.mode.startsWith("global");
  const keepsHostname = existing && existing.TaskTemplate.ContainerSpec.Hostname !== used;
  if (used && isSingle && !source.hostname && !keepsHostname) service.fields.hostname = used;
  else if (checked && checked !== source.hostname)
    findings.note(
      `${place}.healthcheck`,
      `warning: ${checked} can lead to another task, such as the one being replaced; check localhost, or set hostname: ${checked}`,
    );
}

/**
 * Returns the name that Compose gives a service's only container, or "". An alias cannot name one of several replicas.
 * The first deploy decides, because a change of aliases would replace the tasks of a service that is only scaled.
 */
function defaultContainerName(
  { name, existing, getsDefaults, replicas, source }: ServiceDraft,
  { project }: StackDraft,
): string {
  const alias = `${project.name}-${name}-1`;
  const applies = existing
    ? getsDefaults && existing.TaskTemplate.Networks.some(({ Aliases }) => Aliases.includes(alias))
    : replicas <= 1 && !source.deploy.mode.startsWith("global");
  return applies ? alias : "";
}

export const isOnHostNetwork = ({ network_mode, networks }: ComposeService, project: ComposeProject): boolean =>
  network_mode === "host" || Object.keys(networks).some((key) => project.networks[key]?.name === "host");
