/** Validates service and network specs before they are written. The error texts are SwarmKit's. */

import type { Network, Service } from "#proto/docker/swarmkit/objects_pb.js";
import {
  type ContainerSpec,
  EndpointSpec_ResolutionMode,
  type NetworkSpec,
  type ServiceSpec,
  type TaskSpec,
} from "#proto/docker/swarmkit/specs_pb.js";
import {
  type Annotations,
  type HealthConfig,
  type IPAMConfig,
  type PortConfig,
  PortConfig_Protocol,
  type UpdateConfig,
} from "#proto/docker/swarmkit/types_pb.js";
import { invalid, messageOf, withoutRpcPrefix } from "../../../../base/errors.ts";
import { rpcText } from "../../../../base/grpc/rpc-error.ts";
import { isImageReference } from "../../../../base/image-reference.ts";
import { containerLabelProblem, labelProblem } from "../../../../base/labels/validate.ts";
import { labelValue } from "../../../../base/labels/values.ts";
import {
  contains,
  firstIn,
  overlaps,
  parseCidr,
  parseIpv4,
  parseIpv4Subnet,
  type Subnet,
} from "../../../../base/net/address.ts";
import { publishProblem } from "../../../../base/net/publish-labels.ts";
import { httpsProblem, proxyNetworkProblem } from "../../../https/validate.ts";
import { networkPolicyProblem, servicePolicyProblem } from "../../../policy/validate.ts";
import { containerOf } from "../../../specs/image-pin.ts";
import { isIngress } from "../../../specs/ingress.ts";
import { publishedPortSpec } from "../../../specs/published-ports.ts";
import { AFTER_LABEL, cycleThrough } from "../../../specs/start-order.ts";
import { checkTemplates } from "../../../specs/templates.ts";
import { visibleObject } from "../../../store/internal-secrets.ts";
import type { Reader } from "../../../store/memory.ts";
import { driverName, isAllocated, isKnownDriver, isNodeLocal, VNI_OPTION } from "../allocator/drivers.ts";
import { isIpv6Config } from "../allocator/ipv6.ts";
import { isIngressPort } from "../allocator/plan.ts";
import type { AllocatorState } from "../allocator/state.ts";
import { durationMs, PREDEFINED_LABEL } from "../../common/defaults.ts";
import { scheduleProblem } from "../jobs/check.ts";
import { hasNoReplicas, keepsRun, specsInUse } from "../jobs/record.ts";
import { accessProblem } from "./access.ts";
import { limitProblem } from "./limits.ts";
import { encryptionNames, noCapableNode, requiredEncryptionOf } from "../overlay/encryption.ts";
import { parseConstraints } from "../records/constraints.ts";
import { rpcError } from "../../common/errors.ts";

const dnsName = /^[a-zA-Z0-9](?:[-_a-zA-Z0-9]*[a-zA-Z0-9])?$/;
const fileName = /^[a-zA-Z0-9]+(?:[a-zA-Z0-9\-_.]*[a-zA-Z0-9])?$/;

const MTU_OPTION = "com.docker.network.driver.mtu";
/** The minimum for IPv4 (RFC 791) plus 50 bytes of VXLAN overhead. */
const MIN_MTU = 68 + 50;

const invalidArgument = (text: string) => rpcError("InvalidArgument", text);

/** Names of services and networks. */
export function checkObjectName(annotations: Annotations | undefined): string {
  const name = annotations?.name ?? "";
  if (name === "") throw invalidArgument("meta: name must be provided");
  if (!dnsName.test(name)) throw invalidArgument("name must be valid as a DNS name component");
  if (name.length > 63) throw invalidArgument("name must be 63 characters or fewer");
  return name;
}

/** Names of secrets and configs. */
export function checkFileName(annotations: Annotations | undefined): string {
  const name = annotations?.name ?? "";
  if (name === "") throw invalidArgument("name must be provided");
  if (name.length > 64 || !fileName.test(name)) {
    throw invalidArgument(
      "invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]",
    );
  }
  return name;
}

function checkHealth(health: HealthConfig | undefined): void {
  if (!health) return;
  const times = { Interval: health.interval, Timeout: health.timeout, StartPeriod: health.startPeriod };
  for (const [name, duration] of Object.entries(times)) {
    const ms = durationMs(duration, 0);
    if (ms !== 0 && ms < 1) throw invalidArgument(`ContainerSpec: ${name} in HealthConfig cannot be less than 1ms`);
  }
  if (health.retries < 0) throw invalidArgument("ContainerSpec: Retries in HealthConfig cannot be negative");
}

function checkContainer(container: ContainerSpec, service: Annotations | undefined): void {
  if (container.image === "") throw invalidArgument("ContainerSpec: image reference must be provided");
  if (!isImageReference(container.image)) {
    throw invalidArgument(`ContainerSpec: "${container.image}" is not a valid repository/tag`);
  }
  const targets = new Set<string>();
  for (const { target } of container.mounts) {
    if (targets.has(target)) throw invalidArgument(`ContainerSpec: duplicate mount point: ${target}`);
    targets.add(target);
  }
  checkHealth(container.healthcheck);
  try {
    checkTemplates(container, service);
  } catch (error) {
    throw invalidArgument(messageOf(error));
  }
  if (durationMs(container.stopGracePeriod, 0) < 0) throw invalidArgument("stop-grace-period cannot be negative");
  const files = new Map<string, string>();
  const references = [
    ...container.secrets.map((secret) => ({ kind: "secret", name: secret.secretName, target: secret.target })),
    ...container.configs.map((config) => ({ kind: "config", name: config.configName, target: config.target })),
  ];
  for (const { kind, name, target } of references) {
    if (name === "") throw invalidArgument(`malformed ${kind} reference`);
    if (target.case !== "file") continue;
    const file = `${kind} ${target.value.name}`;
    const other = files.get(file);
    if (other !== undefined) {
      throw invalidArgument(
        `${kind} references '${name}' and '${other}' have a conflicting target: '${target.value.name}'`,
      );
    }
    files.set(file, name);
  }
}

function checkTask(task: TaskSpec | undefined, service: Annotations | undefined): void {
  if (!task) throw invalidArgument("missing task spec");
  for (const [what, resources] of [
    ["limits", task.resources?.limits],
    ["reservations", task.resources?.reservations],
  ] as const) {
    if (!resources) continue;
    if (resources.nanoCpus !== 0n && resources.nanoCpus < 1_000_000n) {
      throw invalidArgument(`invalid cpu value ${Number(resources.nanoCpus) / 1e9}: Must be at least 0.001`);
    }
    if (resources.memoryBytes !== 0n && resources.memoryBytes < 4n << 20n) {
      throw invalidArgument(`invalid memory value ${resources.memoryBytes}: Must be at least 4MiB`);
    }
    if (what === "limits" && resources.generic.length > 0) throw invalidArgument("generic resources cannot be limited");
    for (const { resource } of resources.generic) {
      if (resource.case === "namedResourceSpec" && resource.value.value !== "") continue;
      if (resource.case === "discreteResourceSpec" && resource.value.value >= 0n) continue;
      throw invalidArgument(`invalid argument for resource ${resource.value?.kind ?? ""}`);
    }
  }
  if (durationMs(task.restart?.delay, 0) < 0) throw invalidArgument("TaskSpec: restart-delay cannot be negative");
  if (durationMs(task.restart?.window, 0) < 0) throw invalidArgument("TaskSpec: restart-window cannot be negative");
  try {
    parseConstraints(task.placement?.constraints ?? []);
  } catch (error) {
    // The only validation error for which SwarmKit sets no status code.
    throw invalid(rpcText("Unknown", messageOf(error)));
  }
  switch (task.runtime.case) {
    case "container":
      checkContainer(task.runtime.value, service);
      return;
    case "generic":
      throw rpcError("Unimplemented", "RuntimeUnsupported: unimplemented runtime in service spec");
    case "attachment":
      throw rpcError("Unimplemented", "RuntimeUnsupported: service runtime must be a container");
    default:
      throw invalidArgument("TaskSpec: missing runtime");
  }
}

function checkUpdate(what: string, config: UpdateConfig | undefined): void {
  if (!config) return;
  if (durationMs(config.delay, 0) < 0) throw invalidArgument(`TaskSpec: ${what}-delay cannot be negative`);
  if (durationMs(config.monitor, 0) < 0) throw invalidArgument(`TaskSpec: ${what}-monitor cannot be negative`);
  if (config.maxFailureRatio < 0 || config.maxFailureRatio > 1) {
    throw invalidArgument(`TaskSpec: ${what}-maxfailureratio cannot be less than 0 or bigger than 1`);
  }
}

const portName = (port: PortConfig) => `${PortConfig_Protocol[port.protocol]}/${port.publishedPort}`;

function checkEndpoint(spec: ServiceSpec): void {
  const ports = spec.endpoint?.ports ?? [];
  if (spec.endpoint?.mode === EndpointSpec_ResolutionMode.DNSRR && ports.some(isIngressPort)) {
    throw invalidArgument("EndpointSpec: port published with ingress mode can't be used with dnsrr mode");
  }
  const seen = new Set<string>();
  for (const port of ports) {
    if (port.targetPort === 0 || port.targetPort > 65535 || port.publishedPort > 65535)
      throw invalidArgument("invalid port");
    if (port.publishedPort === 0) continue;
    // Duplicates are invalid regardless of publish mode.
    if (seen.has(portName(port))) throw invalidArgument("EndpointSpec: duplicate published ports provided");
    seen.add(portName(port));
  }
  const problem = publishProblem(spec.annotations?.labels ?? {}, ports.map(publishedPortSpec));
  if (problem !== undefined) throw invalidArgument(problem);
}

/** Throws if another service publishes the same port. */
function checkPortConflicts(spec: ServiceSpec, store: Reader, serviceId: string | undefined): void {
  const published = (spec.endpoint?.ports ?? []).filter((port) => port.publishedPort > 0);
  if (published.length === 0) return;
  for (const service of store.all("service")) {
    if (service.id === serviceId) continue;
    for (const used of [...(service.spec?.endpoint?.ports ?? []), ...(service.endpoint?.ports ?? [])]) {
      const port = published.find((candidate) => portName(candidate) === portName(used));
      if (!port || (!isIngressPort(port) && !isIngressPort(used))) continue;
      const how = isIngressPort(used) ? "an ingress port" : "a host-published port";
      const name = service.spec?.annotations?.name;
      throw invalidArgument(
        `port '${port.publishedPort}' is already in use by service '${name}' (${service.id}) as ${how}`,
      );
    }
  }
}

function checkDependencies(spec: ServiceSpec, store: Reader): void {
  if (spec.task?.runtime.case !== "container") return;
  const { secrets, configs } = spec.task.runtime.value;
  const missing = (kind: "secret" | "config", references: { id: string; name: string }[]) => {
    const names = references.filter(({ id }) => !visibleObject(store, kind, id)).map(({ name }) => name);
    if (names.length === 1) throw invalidArgument(`${kind} not found: ${names[0]}`);
    if (names.length > 1) throw invalidArgument(`${kind}s not found: ${names.join(", ")}`);
  };
  missing(
    "secret",
    secrets.map(({ secretId, secretName }) => ({ id: secretId, name: secretName })),
  );
  missing(
    "config",
    configs.map(({ configId, configName }) => ({ id: configId, name: configName })),
  );
}

function checkMode(spec: ServiceSpec, before: ServiceSpec | undefined): void {
  const { mode } = spec;
  if (mode.case === undefined) throw invalidArgument("Service mode must be set");
  // `service scale JOB=0`, which suspends a schedule, leaves the concurrency as it is.
  const maySuspend = keepsRun(before, spec) || hasNoReplicas(before);
  if (mode.case === "replicatedJob" && hasNoReplicas(spec) && mode.value.maxConcurrent > 0n && !maySuspend) {
    throw invalidArgument("Total completions must be set for a replicated job");
  }
  if ((mode.case === "replicatedJob" || mode.case === "globalJob") && (spec.update || spec.rollback)) {
    throw invalidArgument("job mode services may not have an update or rollback config");
  }
}

/** Resolves the network names in a spec to ids. */
export function resolveNetworks(spec: ServiceSpec, store: Reader): ServiceSpec {
  const resolve = (target: string) => {
    const network = store.get("network", target) ?? store.byName("network", target);
    if (!network) throw rpcError("NotFound", `network ${target} not found`);
    if (isIngress(network)) {
      throw invalidArgument(
        `Service cannot be explicitly attached to the ingress network "${network.spec?.annotations?.name}"`,
      );
    }
    return network.id;
  };
  const map = <T extends { target: string }>(configs: T[]) =>
    configs.map((config) => ({ ...config, target: resolve(config.target) }));
  return {
    ...spec,
    networks: map(spec.networks),
    task: spec.task && { ...spec.task, networks: map(spec.task.networks) },
  };
}

/** Routing mesh ports need the ingress network, which the user may have removed. */
function checkIngress(spec: ServiceSpec, store: Reader): void {
  if (!spec.endpoint?.ports.some(isIngressPort) || store.all("network").some(isIngress)) return;
  throw rpcError("FailedPrecondition", "service needs ingress network, but no ingress network is present");
}

/** Why a service cannot be rolled back to a previous spec, which may refer to removed objects. Undefined if it can. */
export function rollbackProblem(former: ServiceSpec, store: Reader, serviceId: string): string | undefined {
  try {
    checkService(resolveNetworks(former, store), store, serviceId, { isRollback: true });
    return undefined;
  } catch (error) {
    return withoutRpcPrefix(messageOf(error));
  }
}

function checkLabels(spec: ServiceSpec, stored: Service | undefined): void {
  const labels = spec.annotations?.labels ?? {};
  const ofContainer = (serviceSpec: ServiceSpec | undefined) => containerOf(serviceSpec?.task)?.labels ?? {};
  const problemAfter = (previous?: ServiceSpec) =>
    labelProblem("service", labels, previous?.annotations?.labels) ??
    containerLabelProblem(ofContainer(spec), ofContainer(previous), labels);
  const problem = problemAfter(stored?.spec);
  // A rollback may restore a label that was accepted when it was stored.
  if (problem && problemAfter(stored?.previousSpec)) throw invalidArgument(problem);
  if (spec.endpoint?.mode === EndpointSpec_ResolutionMode.DNSRR && labelValue(labels, "skein.balance") !== "random") {
    throw invalidArgument(`label skein.balance needs endpoint mode vip: with dnsrr, clients choose the task`);
  }
}

function checkStartOrder(spec: ServiceSpec, store: Reader): void {
  const cycle = cycleThrough(spec, (name) => store.byName("service", name)?.spec);
  if (cycle) throw invalidArgument(`label ${AFTER_LABEL} forms a cycle: ${cycle.join(" after ")}`);
}

/** The checks that need no other object, so that a preview can run them before a stack's objects exist. */
export function checkSpecAlone(spec: ServiceSpec, stored: Service | undefined, nodes: number): void {
  checkObjectName(spec.annotations);
  const excess = limitProblem(spec, stored?.spec, nodes);
  if (excess) throw invalidArgument(excess);
  checkLabels(spec, stored);
  checkMode(spec, stored?.spec);
  checkTask(spec.task, spec.annotations);
  checkUpdate("update", spec.update);
  checkUpdate("rollback", spec.rollback);
  checkEndpoint(spec);
}

/** Checks a new spec of a service (`serviceId` undefined = new). */
export function checkService(spec: ServiceSpec, store: Reader, serviceId?: string, { isRollback = false } = {}): void {
  const stored = serviceId === undefined ? undefined : store.get("service", serviceId);
  checkSpecAlone(spec, stored, store.all("node").length);
  const unenforceable = servicePolicyProblem(spec, store);
  if (unenforceable) throw invalidArgument(unenforceable);
  // A rollback restores the service even if one of its domains cannot be served, which is then a finding.
  const unservable = !isRollback && httpsProblem(spec, store, stored);
  if (unservable) throw invalidArgument(unservable);
  checkStartOrder(spec, store);
  const misused = scheduleProblem(spec, stored) ?? accessProblem(spec);
  if (misused) throw invalidArgument(misused);
  checkPortConflicts(spec, store, serviceId);
  checkIngress(spec, store);
  checkDependencies(spec, store);
}

/** Checks the spec of a new network. */
export function checkNetwork(spec: NetworkSpec, store: Reader, state: AllocatorState): void {
  checkObjectName(spec.annotations);
  const driver = driverName(spec);
  if (!isKnownDriver(driver)) throw invalidArgument(`could not resolve driver "${driver}" in plugin registry`);
  const ingress = spec.ingress ? store.all("network").find(isIngress) : undefined;
  if (ingress) throw rpcError("AlreadyExists", `ingress network (${ingress.id}) is already present`);
  if (spec.ingress && spec.attachable) throw invalidArgument("ingress network cannot be attachable");
  const ipam = spec.ipam?.driver?.name;
  if (ipam && ipam !== "default") throw invalidArgument(`could not resolve IPAM driver "${ipam}" in plugin registry`);
  if (PREDEFINED_LABEL in (spec.annotations?.labels ?? {})) {
    throw rpcError(
      "PermissionDenied",
      `label ${PREDEFINED_LABEL} is for internally created predefined networks and cannot be applied by users`,
    );
  }
  if (driver === "overlay") checkOverlayOptions(spec.driverConfig?.options ?? {}, state);
  const unenforceable =
    labelProblem("network", spec.annotations?.labels) ?? networkPolicyProblem(spec) ?? proxyNetworkProblem(spec);
  if (unenforceable) throw invalidArgument(unenforceable);
  const encryption = requiredEncryptionOf(spec);
  if (encryption && noCapableNode(encryption, store)) {
    throw rpcError(
      "Unimplemented",
      `encrypted overlay networks (--opt encrypted${encryption === "esp" ? "" : `=${encryption}`}) need ${encryptionNames[encryption]}, which no node of this swarm has`,
    );
  }
  checkIpv6(spec, store);
  for (const config of spec.ipam?.configs ?? []) {
    if (isIpv6Config(config)) continue;
    if (config.subnet === "") {
      if (config.gateway || config.range)
        throw invalidArgument("ipam configuration: a gateway or range needs a subnet");
      continue;
    }
    const subnet = parseIpv4Subnet(config.subnet);
    if (!subnet) throw invalidArgument(`ipam configuration: invalid subnet ${config.subnet}`);
    if (subnet.prefix > 30) throw invalidArgument(`ipam configuration: subnet ${config.subnet} is too small`);
    const gateway = config.gateway ? parseIpv4(config.gateway) : firstIn(subnet);
    if (gateway === undefined) throw invalidArgument(`ipam configuration: invalid gateway ${config.gateway}`);
    if (!contains(subnet, gateway)) {
      throw invalidArgument(`ipam configuration: subnet ${config.subnet} does not contain gateway ${config.gateway}`);
    }
    const range = config.range ? parseIpv4Subnet(config.range) : subnet;
    if (!range) throw invalidArgument(`ipam configuration: invalid range ${config.range}`);
    if (!overlaps(subnet, range) || range.prefix < subnet.prefix) {
      throw invalidArgument(`ipam configuration: subnet ${config.subnet} does not contain range ${config.range}`);
    }
    for (const address of Object.values(config.reserved)) {
      const ip = parseIpv4(address);
      if (ip === undefined || !contains(subnet, ip)) {
        throw invalidArgument(
          `ipam configuration: subnet ${config.subnet} does not contain auxiliary address ${address}`,
        );
      }
    }
    if (driver !== "overlay") continue;
    const requested = (spec.ipam?.configs ?? []).filter((other) => other !== config);
    if (state.overlapping(subnet) !== undefined || overlapsAny(subnet, requested) || isRequested(subnet, store)) {
      throw invalidArgument("invalid pool request: Pool overlaps with other one on this address space");
    }
  }
}

/** Rejects options that would fail on every node or leave the network unallocated forever. */
function checkOverlayOptions(options: Readonly<Record<string, string>>, state: AllocatorState): void {
  const mtu = options[MTU_OPTION];
  if (mtu !== undefined && !/^\d{1,5}$/.test(mtu)) throw invalidArgument(`failed to parse ${mtu}: invalid syntax`);
  if (mtu !== undefined && mtu !== "0" && (Number(mtu) < MIN_MTU || Number(mtu) > 65535)) {
    throw invalidArgument(`invalid MTU value: ${mtu}`);
  }
  const list = options[VNI_OPTION];
  if (list === undefined) return;
  const seen = new Set<number>();
  for (const text of list.split(",")) {
    const vni = Number(text);
    if (!/^\d+$/.test(text) || vni < 1 || vni >= 2 ** 24)
      throw invalidArgument(`invalid vxlan id value "${text}" passed`);
    if (state.vniOwner(vni) !== undefined || seen.has(vni)) {
      throw invalidArgument(`could not assign vxlan id ${vni}: requested bit is already allocated`);
    }
    seen.add(vni);
  }
}

/** Checks the requirements of IPv6 on an overlay network (`base/net/dual-stack.ts`). */
function checkIpv6(spec: NetworkSpec, store: Reader): void {
  const configs = spec.ipam?.configs ?? [];
  const requested = configs.filter(isIpv6Config);
  const [config] = requested;
  if (config && !spec.ipv6Enabled) {
    throw invalidArgument(`ipam configuration: subnet ${config.subnet} needs IPv6 to be enabled (--ipv6)`);
  }
  if (!spec.ipv6Enabled || isNodeLocal(spec)) return;
  if (spec.ingress) throw rpcError("Unimplemented", "IPv6 on the ingress network is not supported by skein");
  if (requested.length > 1) throw rpcError("Unimplemented", "several IPv6 subnets are not supported by skein");
  if (configs.length - requested.length > 1) {
    throw rpcError("Unimplemented", "IPv6 with several IPv4 subnets is not supported by skein");
  }
  if (!config) return;
  const subnet = parseCidr(config.subnet)?.subnet;
  if (!subnet) throw invalidArgument(`ipam configuration: invalid subnet ${config.subnet}`);
  const ipv4 = configs.find((other) => !isIpv6Config(other) && other.subnet !== "");
  const bits = 32 - (parseIpv4Subnet(ipv4?.subnet ?? "")?.prefix ?? 0);
  const hostBits = 128 - (parseCidr(config.range)?.subnet.prefix ?? subnet.prefix);
  if (hostBits < (ipv4 ? bits : 16)) {
    throw invalidArgument(
      `ipam configuration: IPv6 subnet ${config.range || config.subnet} is smaller than the IPv4 subnet`,
    );
  }
  for (const network of store.all("network")) {
    const others = [...(network.ipam?.configs ?? []), ...(network.spec?.ipam?.configs ?? [])];
    if (isNodeLocal(network.spec)) continue;
    for (const other of others) {
      const theirs = isIpv6Config(other) ? parseCidr(other.subnet)?.subnet : undefined;
      if (theirs && overlaps(subnet, theirs)) {
        throw invalidArgument("invalid pool request: Pool overlaps with other one on this address space");
      }
    }
  }
}

function overlapsAny(subnet: Subnet, configs: readonly IPAMConfig[]): boolean {
  return configs.some((config) => {
    const other = parseIpv4Subnet(config.subnet);
    return other !== undefined && overlaps(subnet, other);
  });
}

/** Whether a network that is not allocated yet has requested an overlapping subnet. */
function isRequested(subnet: Subnet, store: Reader): boolean {
  const waiting = store.all("network").filter((network) => !isAllocated(network) && !isNodeLocal(network.spec));
  return waiting.some(({ spec }) => overlapsAny(subnet, spec?.ipam?.configs ?? []));
}

/** The services that use a network. */
export function usersOfNetwork(network: Network, store: Reader): Service[] {
  return store.all("service").filter((service) => {
    const configs = specsInUse(service).flatMap((spec) => [...(spec.task?.networks ?? []), ...spec.networks]);
    return configs.some(({ target }) => target === network.id || target === network.spec?.annotations?.name);
  });
}
