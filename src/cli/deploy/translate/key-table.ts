/**
 * Lists what `skein deploy` does with each key of the Compose specification. The manual's table is generated from it.
 *
 * A key's path leaves out user-chosen names and list positions, as in `services.ports.target`. If a key's children have
 * no rows, the key's rule covers them.
 */

export interface KeyRule {
  readonly treatment: "passed on" | "translated" | "ignored" | "refused";
  /** What the key becomes, why it is ignored, or the reason and the remedy for its refusal. */
  readonly text: string;
  /** Values that are accepted silently, because they request what a task gets anyway. The default is `[false]`. */
  readonly harmless?: readonly unknown[];
}

const passed: KeyRule = { treatment: "passed on", text: "" };
const translated = (text: string): KeyRule => ({ treatment: "translated", text });
const ignored = (text: string): KeyRule => ({ treatment: "ignored", text });
const refused = (text: string, ...harmless: unknown[]): KeyRule => ({
  treatment: "refused",
  text,
  ...(harmless.length > 0 && { harmless }),
});

const resolved = translated("resolved by Compose");
const standalone = "run this container with `docker compose`";
const noGpuRequests = refused("services cannot request GPUs this way; list `nvidia.com/gpu=all` under `devices`");
const noModels = refused("a swarm runs no Compose plugins; run the program as a service with an image");

/** Each row has a parent, some of its keys, and their rule. */
export const keyRows: readonly (readonly [parent: string, keys: string, rule: KeyRule])[] = [
  ["", "name", translated("the stack's name")],
  ["", "version include", resolved],
  ["", "services networks volumes secrets configs", translated("the stack's objects, under Compose's names")],
  ["", "jobs", translated("[jobs](jobs.md) with one attempt. A service's keys are treated as under `services`")],
  ["", "models", noModels],

  ["jobs", "triggers", translated("`skein.schedule`")],
  ["jobs.triggers", "manual", translated("`manual` if there is no schedule; `false` is refused")],
  ["jobs.triggers", "schedule", translated("one schedule; more are refused")],
  ["jobs.triggers.schedule", "cron timezone", translated("the schedule, by default in UTC")],
  ["jobs.triggers.schedule", "missed_fires", translated("`one` holds for an hour; `skip` is refused")],
  [
    "jobs.triggers.schedule",
    "concurrency",
    refused("a run is skipped while the previous one is active; use `forbid`", "forbid"),
  ],

  ["services", "cap_add cap_drop command configs deploy dns dns_search entrypoint environment", passed],
  ["services", "healthcheck hostname init labels logging oom_score_adj read_only secrets stdin_open", passed],
  ["services", "extra_hosts stop_grace_period stop_signal sysctls tty ulimits user working_dir", passed],
  ["services", "env_file extends label_file profiles", resolved],
  ["services", "build", translated("built by Compose on the manager, and shared between nodes")],
  ["services", "image pull_policy", translated("the image that Compose would run on the manager")],
  ["services", "platform", translated("a constraint on the architecture; only Linux is accepted")],
  ["services", "depends_on", translated("`skein.after`, and jobs")],
  ["services", "restart", translated("a restart policy")],
  ["services", "scale", translated("replicas")],
  ["services", "cpus cpu_period cpu_quota mem_limit mem_reservation pids_limit", translated("resources")],
  ["services", "mem_swappiness memswap_limit", translated("resources")],
  ["services", "container_name links", translated("network aliases")],
  ["services", "devices", translated("`skein.devices`")],
  ["services", "networks ports", translated("overlay networks and the routing mesh")],
  ["services", "expose", translated("`skein.expose`; it marks a server, which may update `start-first`")],
  ["services", "network_mode", translated("`host`, `bridge`, or for `none` an internal network; others are refused")],
  ["services", "volumes", translated("pinned volumes, configs, secrets and mounts")],
  ["services", "shm_size tmpfs", translated("tmpfs mounts")],
  ["services", "dns_opt group_add", translated("the same settings of the service")],
  [
    "services",
    "security_opt",
    translated("`no-new-privileges` and `unconfined`; `label` and the defaults have no effect, and others are refused"),
  ],
  ["services", "attach develop", ignored("it concerns only Compose's own commands")],
  ["services", "pull_refresh_after", ignored("`pull_policy` sets the period, as in `every_12h`")],
  ["services", "cpu_count cpu_percent credential_spec isolation", ignored("it applies only to Windows")],
  ["services", "annotations", refused("tasks have no annotations; use `labels`")],
  ["services", "cpu_rt_period cpu_rt_runtime cpu_shares cpuset", refused("tasks lack this CPU setting; use `cpus`")],
  ["services", "oom_kill_disable", refused("tasks lack this setting; use `oom_score_adj`")],
  ["services", "umask", refused("tasks lack this setting; run `umask` in the entrypoint")],
  ["services", "blkio_config cgroup_parent storage_opt", refused(`tasks lack this limit; ${standalone}`)],
  ["services", "cgroup ipc pid uts", refused(`tasks share no namespaces; ${standalone}`, "private", "shareable")],
  ["services", "userns_mode", refused("tasks always use the host's user namespace; remove the key", "host", "private")],
  ["services", "device_cgroup_rules privileged", refused("tasks cannot have this access; use `cap_add` and `devices`")],
  ["services", "runtime", refused(`tasks use their node's default runtime; ${standalone}`, "runc")],
  ["services", "domainname", refused("tasks have no domain name; put the full name in `hostname`")],
  ["services", "external_links", refused("tasks have no links; share an external overlay network")],
  ["services", "mac_address", refused(`each task gets a new MAC address; ${standalone}`)],
  ["services", "gpus", noGpuRequests],
  ["services", "models provider", noModels],
  ["services", "post_start pre_stop", refused("tasks have no hooks; use the entrypoint or a job")],
  [
    "services",
    "pre_start",
    refused(
      "tasks have no init containers; make each step a service, and depend on it with `service_completed_successfully`",
    ),
  ],
  ["services", "use_api_socket", refused("tasks get no credentials of the client; mount `/var/run/docker.sock`")],
  ["services", "volumes_from", refused("tasks cannot inherit mounts; list a named volume in both services")],

  ["services.configs", "source target uid gid mode", passed],
  ["services.secrets", "source target uid gid mode", passed],
  ["services.healthcheck", "disable interval retries start_interval start_period test timeout", passed],
  ["services.logging", "driver options", passed],
  ["services.devices", "source target permissions", translated("an entry of `skein.devices`")],
  ["services.depends_on", "condition required", translated("a wait, unless an optional service is not deployed")],
  ["services.depends_on", "restart", ignored("a service keeps running while its dependency is updated")],
  ["services.deploy", "endpoint_mode labels mode placement replicas resources restart_policy", passed],
  ["services.deploy", "rollback_config update_config", passed],
  ["services.deploy.resources", "limits reservations", passed],
  ["services.deploy.resources.limits", "cpus memory pids", passed],
  ["services.deploy.resources.reservations", "cpus generic_resources memory", passed],
  ["services.deploy.resources.reservations", "devices", noGpuRequests],
  ["services.networks", "aliases driver_opts", passed],
  [
    "services.networks",
    "use_service_name_alias",
    translated("`false` omits that alias; `STACK_SERVICE` still resolves"),
  ],
  ["services.networks", "gw_priority priority", ignored("a task's default route does not use an overlay network")],
  [
    "services.networks",
    "interface_name ipv4_address ipv6_address link_local_ips mac_address",
    refused("the swarm assigns each task's interfaces and addresses; connect to the service by its name"),
  ],
  ["services.ports", "mode protocol published target", passed],
  ["services.ports", "host_ip", translated("`skein.publish.PORT.address`")],
  ["services.ports", "app_protocol name", ignored("it only describes the port")],
  ["services.volumes", "bind consistency read_only source target tmpfs type volume", passed],
  ["services.volumes", "image", refused("tasks cannot mount images; copy the files in a Dockerfile")],
  ["services.volumes.bind", "create_host_path propagation", passed],
  ["services.volumes.bind", "selinux", ignored("tasks do not relabel files")],
  ["services.volumes.bind", "recursive", translated("the same setting of the mount")],
  ["services.volumes.tmpfs", "mode size", passed],
  ["services.volumes.volume", "nocopy subpath", passed],
  ["services.volumes.volume", "labels", ignored("a volume gets the labels of its top-level definition")],

  ["networks", "attachable external internal ipam labels name", passed],
  ["networks", "driver driver_opts", translated("`bridge` becomes `overlay`; its options and others are refused")],
  ["networks", "enable_ipv4", refused("an overlay network needs IPv4; remove the key", true)],
  ["networks", "enable_ipv6", refused("stacks lack this option; create the network, and declare it `external`")],
  ["networks.ipam", "config driver", passed],
  ["networks.ipam", "options", refused("stacks lack this option; create the network, and declare it `external`")],
  ["networks.ipam.config", "subnet", passed],
  ["networks.ipam.config", "aux_addresses gateway ip_range", ignored("the swarm assigns the subnet's addresses")],
  ["volumes", "driver driver_opts external labels name", passed],
  ["secrets", "external file labels name template_driver", passed],
  ["secrets", "environment", translated("a secret with the variable's value")],
  ["secrets", "driver driver_opts", refused("Skein has no secret plugins; use `file` or `environment`")],
  ["configs", "external file labels name template_driver", passed],
  ["configs", "content environment", translated("a config with that content")],
];

export const keyRules: ReadonlyMap<string, KeyRule> = new Map(
  keyRows.flatMap(([parent, keys, rule]) => keys.split(" ").map((key) => [parent ? `${parent}.${key}` : key, rule])),
);
