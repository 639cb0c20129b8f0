/**
 * Redacts the engine's documents for a support archive. The rules are an allowlist, so a new field is left out until it
 * is listed here. The only user text that they keep is well-formed names, because a mistyped spec can have a password
 * anywhere else.
 */
import { isObject } from "../../base/collections/object.ts";
import { parseIp } from "../../base/net/address.ts";
import { isPublicOption, keepFields as keep, type RedactionRule, redact } from "../../base/redaction/allow-list.ts";
import { MASK, redactToErrorCodes } from "../../base/redaction/error-codes.ts";
import type { DoctorReport } from "../../diagnostics/doctor/types.ts";
import { hasSafeDescription, safeChecks } from "../../diagnostics/health/redaction.ts";

const mask = (value: unknown) => (value === "" ? "" : MASK);
const code = (value: unknown) => redactToErrorCodes(String(value));
/** Keeps the start of a text that fits the pattern, and masks the rest. */
const start = (pattern: RegExp) => (value: unknown) => {
  const [kept = ""] = pattern.exec(String(value)) ?? [];
  return kept === value ? kept : kept + MASK;
};

const image = start(/^(?:[\w.-]+(?::\d{1,5})?\/)?[a-z0-9][a-z0-9._/-]*(?::[\w.-]+)?(?:@sha256:[0-9a-f]{64})?$/);
/**
 * Keeps only an environment variable's name. An entry without a value is masked whole: it may be part of a password.
 */
const variable = start(/^(?:[A-Z_][A-Z0-9_]*|[a-z_][a-z0-9_.]*)=(?=[^=])/);
const constraint = start(
  /^(?:node\.(?:id|hostname|role|platform\.\w+) *[=!]= *[\w.-]+$|(?:node|engine)\.labels\.[\w.-]+ *[=!]=)/,
);

/** Redacts labels or options. It keeps their well-formed names, and only the values that Skein itself reads. */
function options(map: unknown): unknown {
  if (!isObject(map)) return MASK;
  return Object.fromEntries(
    Object.entries(map).map(([key, item], at) => {
      const value = String(item);
      if (isPublicOption(key, value)) return [key, value];
      return [/^[\w./-]+$/.test(key) && /^[^=]/.test(value) ? key : `${MASK} ${at + 1}`, MASK];
    }),
  );
}

const driver = { Name: start(/^[\w./:-]+$/), Options: options };
const meta = keep("ID Version CreatedAt UpdatedAt");
const networks = { Target: true, Aliases: start(/^[\w.-]+$/), DriverOpts: options } as const;
const amounts = keep("NanoCPUs MemoryBytes Pids");

function mount(value: unknown): unknown {
  const isVolume = isObject(value) && value.Type === "volume";
  return redact(value, {
    ...keep("Type ReadOnly"),
    Source: isVolume ? start(/^[\w.-]*$/) : mask,
    Target: mask,
    VolumeOptions: { NoCopy: true, Labels: options, DriverConfig: driver },
  });
}

const taskSpec: RedactionRule = {
  ...keep("RestartPolicy ForceUpdate Runtime"),
  Resources: { Limits: amounts, Reservations: { ...amounts, GenericResources: mask } },
  Placement: { MaxReplicas: true, Constraints: constraint, Preferences: mask, Platforms: mask },
  Networks: networks,
  LogDriver: driver,
  ContainerSpec: {
    ...keep("Init ReadOnly TTY StopGracePeriod"),
    ...Object.fromEntries(
      "Command Args User StopSignal CapabilityAdd CapabilityDrop Ulimits Hosts".split(" ").map((name) => [name, mask]),
    ),
    Image: image,
    Env: variable,
    Labels: options,
    Sysctls: options,
    DNSConfig: { Nameservers: (value) => (parseIp(String(value)) ? value : MASK), Search: mask, Options: mask },
    Healthcheck: { ...keep("Interval Timeout Retries StartPeriod StartInterval"), Test: mask },
    Mounts: mount,
    Secrets: keep("SecretName"),
    Configs: keep("ConfigName"),
  },
};

const ports = keep("Protocol TargetPort PublishedPort PublishMode");
const endpointSpec = { Mode: true, Ports: ports } as const;

const serviceSpec: RedactionRule = {
  ...keep("Name Mode UpdateConfig RollbackConfig"),
  EndpointSpec: endpointSpec,
  Labels: options,
  Networks: networks,
  TaskTemplate: taskSpec,
};

/** Redacts a finding or a host's problem. The reason is reduced to error codes, since it may quote a task's error. */
function problem(value: unknown): unknown {
  if (!isObject(value) || safeChecks.has(value.check)) return value;
  const text = hasSafeDescription(value) ? true : code;
  const id = () => `${value.code}/${value.name}`;
  return redact(value, { ...keep("code check kind about name level remedy"), id, what: text, text, why: code });
}

export const redactedReport = (report: DoctorReport) =>
  redact(report, { ...keep("scope host at checks notes"), findings: problem }) as DoctorReport;

export const rules = {
  info: {
    ...keep(
      "Name ServerVersion KernelVersion OperatingSystem Architecture NCPU MemTotal Driver DriverStatus CgroupDriver",
    ),
    ...keep("CgroupVersion LoggingDriver DefaultRuntime SecurityOptions Plugins DockerRootDir SystemTime"),
    ...keep("Containers ContainersRunning ContainersPaused ContainersStopped Images"),
    Warnings: code,
    Swarm: {
      ...keep("NodeID NodeAddr LocalNodeState ControlAvailable RemoteManagers Nodes Managers"),
      Error: code,
      Cluster: {
        ...keep("ID DataPathPort DefaultAddrPool SubnetSize RootRotationInProgress"),
        Spec: keep("Orchestration Raft Dispatcher"),
      },
    },
  },
  status: {
    ...keep("host services gossip networks kernel paths refusedTunnels"),
    swarm: { ...keep("state role nodeId address dataPath managers nodes"), error: code },
    warnings: code,
    problems: problem,
    findings: problem,
  },
  nodes: {
    ...meta,
    ManagerStatus: true,
    Status: { ...keep("State Addr"), Message: code },
    Spec: { ...keep("Name Role Availability"), Labels: options },
    Description: {
      ...keep("Hostname Platform"),
      Resources: amounts,
      Engine: { ...keep("EngineVersion Plugins"), Labels: options },
    },
  },
  services: {
    ...meta,
    ...keep("ServiceStatus JobStatus"),
    Endpoint: { Spec: endpointSpec, Ports: ports, VirtualIPs: true },
    UpdateStatus: { ...keep("State StartedAt CompletedAt"), Message: code },
    Spec: serviceSpec,
    PreviousSpec: serviceSpec,
  },
  tasks: {
    ...meta,
    ...keep("ServiceID NodeID Slot DesiredState"),
    Status: { ...keep("Timestamp State ContainerStatus"), PortStatus: { Ports: ports }, Message: code, Err: code },
    Spec: taskSpec,
    NetworksAttachments: { Addresses: true, Network: keep("ID") },
  },
  networks: {
    ...keep("Name Id Scope Driver EnableIPv6 Internal Attachable Ingress"),
    IPAM: { Driver: true, Config: keep("Subnet IPRange Gateway") },
    Options: options,
    Labels: options,
  },
  containers: { ...keep("Id Names Created State Status Ports"), Image: image, Labels: options },
  events: {
    ...keep("at type"),
    id: start(/^[\w./:-]+$/),
    // The action of an exec event contains the command, so only its first word is kept.
    action: start(/^(?:health_status: \w+$|[\w-]+:?)/),
    attributes: {
      ...keep("service node peer network encryption direction mtu expected mended exitCode"),
      ...keep("state.new desired.new role.new availability.new leader.new replicas.new updatestate.new"),
      name: start(/^[\w./:-]+$/),
      "image.new": image,
      error: code,
    },
  },
} as const satisfies Record<string, RedactionRule>;
