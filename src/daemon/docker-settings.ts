/**
 * dockerd settings that are not configurable in Skein. Values that match Skein's behaviour, or whose absence harms no
 * workload, are accepted, so that an existing `daemon.json` works unchanged. Other values are refused with a reason.
 */
import type { Setting } from "./settings-table.ts";

export interface FixedSetting extends Pick<Setting, "name" | "alias" | "short" | "kind" | "place"> {
  /** Accepted values in flag syntax; for a list or map, accepted entries. A final "*" matches any text. */
  readonly accepted: readonly string[];
  /** If this boolean setting is on, every value is accepted. */
  readonly impliedBy?: string;
  readonly why: string;
}

const on = ["true"];
const off = ["false"];
const either = ["true", "false"];

export const fixedSettings: readonly FixedSetting[] = [
  {
    name: "storage-driver",
    short: "s",
    kind: "text",
    accepted: ["", "overlay2", "overlayfs"],
    why: "layers are stored in overlayfs",
  },
  {
    name: "storage-opt",
    alias: "storage-opts",
    kind: "list",
    accepted: ["overlay2.override_kernel_check=true", "overlay2.override_kernel_check=false"],
    why: "the size of a container's file system cannot be limited",
  },
  {
    name: "userland-proxy",
    kind: "switch",
    accepted: either,
    why: "published ports are reachable on loopback addresses either way",
  },
  {
    name: "shutdown-timeout",
    kind: "number",
    accepted: ["*"],
    why: "each container's own stop timeout applies",
  },
  {
    name: "userland-proxy-path",
    kind: "text",
    accepted: ["*"],
    why: "published ports are reachable on loopback addresses without a proxy program",
  },
  { name: "iptables", kind: "switch", accepted: on, why: "networks always use nftables, in separate tables" },
  { name: "ip6tables", kind: "switch", accepted: either, why: "networks always use nftables, in separate tables" },
  {
    name: "firewall-backend",
    kind: "text",
    accepted: ["", "iptables", "nftables"],
    why: "networks always use nftables, in separate tables",
  },
  { name: "ip-forward", kind: "switch", accepted: on, why: "containers need IP forwarding to reach other hosts" },
  {
    name: "allow-direct-routing",
    kind: "switch",
    accepted: off,
    why: "give a network the option com.docker.network.bridge.gateway_mode_ipv4=nat-unprotected or =routed",
  },
  {
    name: "bridge-accept-fwmark",
    kind: "text",
    accepted: [""],
    why: "give a network the option com.docker.network.bridge.gateway_mode_ipv4=nat-unprotected or =routed",
  },
  {
    name: "bridge",
    short: "b",
    kind: "text",
    accepted: ["", "docker0"],
    why: "the default bridge is docker0; see --bip",
  },
  {
    name: "default-gateway",
    kind: "text",
    accepted: [""],
    why: "this host is the default bridge's gateway; create a network with --gateway",
  },
  {
    name: "default-gateway-v6",
    kind: "text",
    accepted: [""],
    why: "this host is the default bridge's gateway; create a network with --gateway",
  },
  {
    name: "tls",
    kind: "switch",
    accepted: off,
    impliedBy: "tlsverify",
    why: "TCP requires client certificates: use --tlsverify",
    place: true,
  },
  {
    name: "authorization-plugins",
    alias: "authorization-plugin",
    kind: "list",
    accepted: [],
    why: "Skein has no authorization plugins",
  },
  {
    name: "userns-remap",
    kind: "text",
    accepted: [""],
    why: "containers share the host's user namespace; use --user to avoid root",
  },
  { name: "rootless", kind: "switch", accepted: off, why: "skeind needs root to create networks and mounts" },
  { name: "selinux-enabled", kind: "switch", accepted: off, why: "containers are not labelled" },
  { name: "cpu-rt-period", kind: "number", accepted: ["0"], why: "set it for a container: --cpu-rt-period" },
  { name: "cpu-rt-runtime", kind: "number", accepted: ["0"], why: "set it for a container: --cpu-rt-runtime" },
  {
    name: "containerd-namespace",
    kind: "text",
    accepted: ["skein", "moby"],
    why: "skeind always uses the namespace skein, separate from Docker's containers",
    place: true,
  },
  {
    name: "containerd-plugins-namespace",
    alias: "containerd-plugin-namespace",
    kind: "text",
    accepted: ["*"],
    why: "plugins run in the namespace of the containers",
    place: true,
  },
  {
    name: "cri-containerd",
    kind: "switch",
    accepted: off,
    why: "Kubernetes needs a containerd of its own",
    place: true,
  },
  { name: "swarm-raft-heartbeat-tick", kind: "number", accepted: ["*"], why: "the managers' store is etcd" },
  { name: "swarm-raft-election-tick", kind: "number", accepted: ["*"], why: "the managers' store is etcd" },
  { name: "network-diagnostic-port", kind: "number", accepted: ["0"], why: "use skein show instead" },
  { name: "experimental", kind: "switch", accepted: either, why: "no feature depends on it" },
  { name: "log-format", kind: "text", accepted: ["", "text"], why: "each line of the log is key=value" },
  { name: "raw-logs", kind: "switch", accepted: either, why: "the log has full timestamps and no colours either way" },
  {
    name: "features",
    alias: "feature",
    kind: "map",
    accepted: ["*"],
    why: "images are stored in containerd, and the client chooses the builder; cdi=false disables CDI devices",
  },
  { name: "min-api-version", kind: "text", accepted: ["*"], why: "every API version from 1.24 on is served" },
  {
    name: "nri-opts",
    kind: "map",
    accepted: ["enable=false", "plugin-path=*", "plugin-config-path=*", "socket-path=*"],
    why: "Skein has no NRI plugins",
  },
  {
    name: "allow-nondistributable-artifacts",
    kind: "list",
    accepted: ["*"],
    why: "Docker has removed non-distributable layers too",
  },
  // Settings of older Docker releases.
  {
    name: "oom-score-adjust",
    kind: "number",
    accepted: ["*"],
    why: "systemd sets it: OOMScoreAdjust= in the unit",
  },
  { name: "restart", short: "r", kind: "switch", accepted: either, why: "each container's restart policy applies" },
  { name: "deprecated-key-path", kind: "text", accepted: ["*"], why: "nothing is signed with that key", place: true },
  { name: "api-cors-header", kind: "text", accepted: [""], why: "the API does not serve cross-origin requests" },
  {
    name: "cluster-store",
    kind: "text",
    accepted: [""],
    why: "overlay networks require swarm mode: docker swarm init",
  },
  {
    name: "cluster-advertise",
    kind: "text",
    accepted: [""],
    why: "overlay networks require swarm mode: docker swarm init",
  },
  {
    name: "cluster-store-opt",
    alias: "cluster-store-opts",
    kind: "map",
    accepted: [],
    why: "overlay networks require swarm mode: docker swarm init",
  },
];
