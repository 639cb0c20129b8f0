/** Translates the settings of a service's process: its values, limits, devices and security options. */
import { isObject } from "../../../base/collections/object.ts";
import { literalText, type ServiceDraft, type StackDraft, type StackFields } from "./draft.ts";
import { translateHealthCheck } from "./health.ts";

const DEFAULT_CPU_PERIOD = 100_000;

export function translateContainer(service: ServiceDraft, stack: StackDraft): void {
  const { source, fields, extension, labels } = service;
  fields.environment = Object.fromEntries(
    Object.entries(source.environment).map(([name, value]) => [
      name,
      value === undefined ? null : literalText(service, value),
    ]),
  );
  if (source.hostname) fields.hostname = literalText(service, source.hostname);
  // To clear the entrypoint, a service needs [""]. An empty list would select the image's entrypoint.
  if (source.entrypoint?.length === 0 && service.getsDefaults) fields.entrypoint = [""];
  fields.extra_hosts = source.extra_hosts.map((entry) => entry.replace("=", ":"));
  // Compose omits a limit of 0.
  fields.ulimits = Object.fromEntries(
    Object.entries(source.ulimits).map(([name, limit]) => [
      name,
      isObject(limit) ? { soft: limit.soft ?? 0, hard: limit.hard ?? 0 } : limit,
    ]),
  );
  if (source.group_add.length > 0) extension.Groups = source.group_add;
  if (source.dns_opt.length > 0) extension.DNSConfig = { Options: source.dns_opt };

  const devices = source.devices.map(({ source: name, target, permissions }) =>
    [name, target !== name && target, permissions !== "rwm" && permissions].filter(Boolean).join(":"),
  );
  if (devices.length > 0) {
    labels["skein.devices"] = devices.join(",");
    stack.findings.note(`${service.place}.devices`, "runs only on nodes whose setting allowed-devices lists them");
  }
  translateHealthCheck(service, stack);
  translateResources(service);
  translateSwap(service, stack);
  translateSecurityOptions(service, stack);
}

function translateResources({ source, deploy }: ServiceDraft): void {
  const { limits, reservations } = source.deploy.resources;
  const amounts = (cpus: number, memory: number) => ({
    ...(cpus > 0 && { cpus: String(Number(cpus.toFixed(6))) }),
    ...(memory > 0 && { memory: String(memory) }),
  });
  const cpus = limits.cpus || source.cpus || source.cpu_quota / (source.cpu_period || DEFAULT_CPU_PERIOD);
  const pids = limits.pids || source.pids_limit;
  const resources = {
    limits: { ...amounts(cpus, limits.memory || source.mem_limit), ...(pids > 0 && { pids }) },
    reservations: { ...reservations.raw, ...amounts(reservations.cpus, reservations.memory || source.mem_reservation) },
  };
  deploy.resources = Object.fromEntries(Object.entries(resources).filter(([, part]) => Object.keys(part).length > 0));
}

/** `memswap_limit` includes the memory, which a service's `SwapBytes` does not. In both, -1 means no limit. */
function translateSwap({ source, swap, place }: ServiceDraft, { findings }: StackDraft): void {
  const memory = source.deploy.resources.limits.memory || source.mem_limit;
  const total = source.memswap_limit;
  if (source.mem_swappiness > 0) {
    swap.MemorySwappiness = source.mem_swappiness;
    findings.note(`${place}.mem_swappiness`, "has no effect on nodes with cgroups v2, which lack this setting");
  }
  if (total > 0 && (memory <= 0 || total < memory)) {
    const reason = "it includes the memory, so it needs a `mem_limit` that is no larger";
    findings.refuse(`${place}.memswap_limit`, "services.memswap_limit", reason);
  } else if (total !== 0 && memory > 0) swap.SwapBytes = total < 0 ? -1 : total - memory;
}

const securityOptions = new Map<string, StackFields>([
  ["no-new-privileges", { NoNewPrivileges: true }],
  ["no-new-privileges=true", { NoNewPrivileges: true }],
  ["no-new-privileges=false", {}],
  ["apparmor=docker-default", {}],
  ["seccomp=builtin", {}],
  ["writable-cgroups=false", {}],
  ["seccomp=unconfined", { Seccomp: { Mode: "unconfined" } }],
  ["apparmor=unconfined", { AppArmor: { Mode: "disabled" } }],
]);

function translateSecurityOptions({ source, extension, place }: ServiceDraft, { findings }: StackDraft): void {
  for (const option of source.security_opt) {
    const privileges = securityOptions.get(option.replace(":", "="));
    if (privileges) extension.Privileges = Object.assign({}, extension.Privileges, privileges);
    else if (/^(?:label[=:]|disable$)/.test(option))
      findings.note(`${place}.security_opt (${option})`, "ignored, because tasks get no SELinux label");
    else {
      const remedy = "stacks lack this option; run this container with `docker compose`";
      findings.refuse(`${place}.security_opt (${option})`, "services.security_opt", remedy);
    }
  }
}
