/**
 * Every kind of problem, by its code: the check of `skein doctor` that lists it, its severity and its remedy. `{word}`
 * in a remedy is filled in by the observation, and `{name}` by its subject. Codes are a stable interface.
 */
import { kernelRemedies } from "../../base/distribution.ts";
import { MOVE_DATA_ROOT } from "../../runtime/layer-storage.ts";
import type { CheckName, HostProblem } from "./types.ts";

const DAEMON_LOG = "`journalctl -u skeind`";
const GOSSIP_PORT = "Allow TCP and UDP port 7946 between all nodes.";
const FIREWALLS = "in the hosts' firewalls and in any firewall or security group between them";
const NODE_MEMORY =
  "The host ran out of memory. Find what uses it with `docker stats` there, and fix that or give it a memory limit. Otherwise add memory, or move services to another node.";
const ABSENT_NODE =
  `Check that it runs, and see ${DAEMON_LOG} there; it must reach the managers on TCP port 2377. If it is permanently lost, run \`skein hosts remove {name} --lost\`.` as const;
const REJOIN = "run the command from `docker swarm join-token` on it again, without leaving,";
const TASKS = "`docker service ps --no-trunc {name}`";

const kind = <const Remedy extends string, Level extends HostProblem["level"]>(
  check: CheckName,
  level: Level,
  remedy: Remedy,
) => ({ check, level, remedy });

/**
 * The problems that a daemon knows without probing. `docker info`, `skein show`, `skein watch`, `skein doctor` and the
 * metrics all report them.
 */
export const trackedKinds = {
  "swarm-error": kind("nodes", "bad", `See ${DAEMON_LOG} on it.`),
  "swarm-locked": kind("nodes", "bad", "Run `docker swarm unlock` on it."),
  "swarm-warning": kind("nodes", "warn", `See ${DAEMON_LOG} on it.`),
  "address-wrong": kind(
    "nodes",
    "bad",
    `To use that address, ${REJOIN} with \`--advertise-addr {seen}\`. To stay on a private network, connect all nodes to it.`,
  ),
  "address-unreachable": kind(
    "nodes",
    "bad",
    `If the advertised address is right, route it and allow the swarm's ports. Otherwise ${REJOIN} with an \`--advertise-addr\` that all nodes reach. Behind NAT, that takes a one-to-one mapping or a VPN, or else join it as a worker to a swarm that encrypts with WireGuard.`,
  ),
  "node-unreached": kind(
    "nodes",
    "bad",
    "Correct its address, or allow the swarm's ports between all nodes. It then gets such tasks within seconds.",
  ),
  "node-down": kind("nodes", "bad", ABSENT_NODE),
  "node-inactive": kind(
    "nodes",
    "warn",
    "If it should run tasks, run `docker node update --availability active {name}`.",
  ),
  "node-duplicate": kind(
    "nodes",
    "bad",
    "On the copy, run `docker swarm leave --force`, which deletes its task containers and swarm state, and join it as a new node.",
  ),
  "node-removed": kind(
    "nodes",
    "warn",
    "Shut that host down, or copy what you need from it and run `docker swarm leave --force` there, which deletes its task containers and swarm state.",
  ),
  "node-unfit": kind(
    "nodes",
    "warn",
    "Give those nodes the kernel or engine that the network needs, or keep such tasks off them.",
  ),
  "manager-unreachable": kind("quorum", "bad", ABSENT_NODE),
  "managers-even": kind(
    "quorum",
    "warn",
    "Keep an odd number of managers: `docker node promote NODE` or `docker node demote NODE`.",
  ),
  "manager-store": kind("quorum", "warn", `See ${DAEMON_LOG} on the managers.`),
  "alert-undelivered": kind(
    "nodes",
    "warn",
    "Check that the leader reaches that host, and run `skein alerts test {id}`. If the URL is no longer valid, run `skein alerts rm {id}` and add a new one.",
  ),
  "gossip-keys": kind("gossip", "warn", "Check that a manager is reachable."),
  "gossip-dead": kind(
    "gossip",
    "warn",
    `Start that host, and check that this one can reach that address. ${GOSSIP_PORT}`,
  ),
  "gossip-unsteady": kind("gossip", "info", ""),
  "path-blocked": kind(
    "data-path",
    "bad",
    `Allow {traffic} {ends}, ${FIREWALLS}. If it is allowed, \`skein trace\` shows where packets are lost.`,
  ),
  "path-mtu": kind(
    "mtu",
    "warn",
    "Overlay networks have adapted. Set the interface's MTU to {mtu}, or raise it along the path.",
  ),
  "path-mtu-unknown": kind("mtu", "info", ""),
  "disk-full": kind("disks", "warn", "Free up space on it, or enlarge the disk. {consumers}"),
  "pinned-disk-full": kind(
    "disks",
    "warn",
    "Free up space on it, or enlarge the disk. A pinned service keeps its files there.",
  ),
  "data-root-nested": kind(
    "disks",
    "warn",
    "Free Docker's space only with `skein takeover finish`, or move the data root.",
  ),
  "data-root-unsupported": kind("disks", "bad", MOVE_DATA_ROOT),
  "update-paused": kind(
    "services",
    "bad",
    `Fix the cause shown by ${TASKS}, or run \`docker service rollback {name}\`.`,
  ),
  "update-rolled-back": kind(
    "services",
    "bad",
    "Fix the cause and deploy again. `skein wait {name}` shows the failed task's last lines.",
  ),
  "update-blocked": kind(
    "services",
    "bad",
    "Make room on a node, deploy a spec that fits, or run `docker service rollback {name}`. With start-first, the old task keeps its host ports and reservations; stop-first frees them.",
  ),
  "update-waiting-data": kind(
    "services",
    "warn",
    "Move the slot with its volumes: `skein service move {name}.{slot}`. Or let the constraints allow {node}.",
  ),
  "service-data-inactive": kind(
    "services",
    "bad",
    "Move the slot with its volumes: `skein service move {name}.{slot}`. Or run `docker node update --availability active {node}`.",
  ),
  "service-data-excluded": kind(
    "services",
    "bad",
    "Move the slot with its volumes: `skein service move {name}.{slot}`. Or let the constraints allow {node}.",
  ),
  "service-data-unavailable": kind(
    "services",
    "bad",
    "Bring {node} back with its disk. If another node has the data, see `skein service ls {name}` and choose it with `skein service repin`. If that host is permanently lost, run `skein hosts remove {node} --lost`.",
  ),
  "service-start-held": kind(
    "services",
    "bad",
    "A task's start could lose data. Follow the message, which `docker service ps --no-trunc {name}` shows in full.",
  ),
  "service-data-held": kind(
    "services",
    "bad",
    "Run a job that restores its volumes, or start it without their data: `skein service release {name}.{slot}`.",
  ),
  "service-resources": kind("services", "bad", "Lower the service's reservations, or add a node."),
  "service-placement": kind("services", "bad", "Change the service's placement, or add a node that fits it."),
  "service-memory": kind("services", "bad", "Raise the limit: `docker service update --limit-memory SIZE {name}`."),
  "service-host-memory": kind("services", "bad", NODE_MEMORY),
  "service-rerun": kind(
    "services",
    "bad",
    "If it is meant to run once, run `docker service update --restart-condition on-failure {name}`. A server must stay in the foreground.",
  ),
  "service-exited": kind(
    "services",
    "bad",
    "Run `docker service update --force {name}`. A server needs the restart condition `any` to return by itself; a script should have no published port or health check.",
  ),
  "service-tasks": kind("services", "bad", `See ${TASKS} and \`docker service logs {name}\`.`),
  "job-failed": kind("services", "bad", `See ${TASKS} and \`docker service logs {name}\`.`),
  "job-unschedulable": kind(
    "services",
    "bad",
    "Provide a node that fits it, or end the run with `skein job stop {name}` and change the job.",
  ),
  "job-stopped": kind("services", "warn", "If its work is still needed, run `skein job run {name}`."),
  "job-skipped": kind(
    "services",
    "warn",
    "If `skein job ls` shows a run that hangs, end it with `skein job stop {name}`. Once no run is active, `skein job run {name}` makes up for the skipped one.",
  ),
  "job-schedule-stopped": kind(
    "services",
    "warn",
    "Run `skein compose -p {stack} start {service}`. If it is meant to stay off, give it 0 replicas, which suspends its schedule.",
  ),
  "job-schedule-ambiguous": kind(
    "services",
    "warn",
    "Change its label `skein.schedule`. Until then, it keeps its times.",
  ),
  "migration-waiting": kind("versions", "warn", "Upgrade Skein on it, or run `docker node demote {name}`."),
  "https-dns": kind(
    "certificates",
    "warn",
    "Point all A and AAAA records of {domain} to the swarm, and allow TCP ports 80 and 443. The certificate follows within two minutes.",
  ),
  "https-order": kind(
    "certificates",
    "bad",
    "Check that the leader reaches the CA, and that the CA reaches port 80 of {domain}. `skein https ls` shows the next attempt.",
  ),
  "https-overdue": kind(
    "certificates",
    "bad",
    "Check that a proxy runs, that the leader reaches the CA, and that the CA reaches port 80 of {domain}. See `skein https ls`.",
  ),
  "https-own-certificate": kind(
    "certificates",
    "bad",
    "Create a secret with a valid chain and key for {domain}, and name it in the label `skein.https.certificate`.",
  ),
  "https-duplicate": kind("services", "warn", "Remove {domain} from the labels of one of the two services."),
  "https-labels": kind(
    "services",
    "bad",
    "Let the services of {domain} name the same usable secret in `skein.https.password`, and in `skein.https.certificate`.",
  ),
  "https-proxy-down": kind(
    "services",
    "bad",
    "See `docker service ps skein-https`. If it has no tasks, no node meets its constraints: change them with `skein https enable --constraint`.",
  ),
  "https-proxy-missing": kind(
    "services",
    "bad",
    "Run `skein https enable`, or `skein https disable` if that is intended.",
  ),
  "https-proxy-outdated": kind(
    "services",
    "bad",
    "Start the daemon of a node that is down, or take it out of DNS. Otherwise see `docker service logs skein-https`; `docker service update --force skein-https` replaces the proxies.",
  ),
  "policy-unenforced": kind(
    "services",
    "warn",
    "Run this check again in a minute. If the finding stays, upgrade the node or drain it.",
  ),
  "kernel-module": kind("kernel", "bad", kernelRemedies.module),
  "kernel-outdated": kind("kernel", "bad", kernelRemedies.kernel),
  "nftables-outdated": kind("kernel", "bad", kernelRemedies.library),
  "conntrack-full": kind("host", "bad", "Raise the limit: `sysctl -w net.netfilter.nf_conntrack_max={limit}`."),
  "host-memory": kind("host", "warn", NODE_MEMORY),
  "container-memory": kind(
    "host",
    "warn",
    "Give it more memory, as with `docker service update --limit-memory SIZE SERVICE`, or let it run fewer workers.",
  ),
  "resolver-failed": kind("host", "bad", `It is restarted automatically; see ${DAEMON_LOG}.`),
  "host-firewall": kind("host", "bad", "Let the host's firewall pass container traffic."),
  "firewall-stricter": kind(
    "forwarding",
    "warn",
    "If the rule is meant for containers, move it to DOCKER-USER; otherwise accept their packets at the end of that chain. If it rejects everything, the setting `forward-reject-as-policy` does that.",
  ),
  "firewall-ipv6": kind("forwarding", "warn", "Restrict the port in the INPUT chain of ip6tables too."),
  "firewall-bypassed": kind(
    "forwarding",
    "warn",
    "Make either rule match the published port instead of a device or a container's address.",
  ),
  "firewall-overruled": kind("forwarding", "warn", "Connect the containers to a common network, or publish the ports."),
  "firewall-undecided": kind(
    "forwarding",
    "warn",
    "Restrict the port by address or interface, or repeat the rule in DOCKER-USER, where every match works.",
  ),
  "firewall-jump": kind("forwarding", "warn", "Name the port in the rules that accept or drop it, too."),
  "firewall-mesh-path": kind("forwarding", "info", ""),
  "vxlan-stranger": kind(
    "host",
    "warn",
    "If the sender is a node behind NAT, rejoin it with `--data-path-addr`. A node that was disconnected also counts here, so block only an address that no node has.",
  ),
  "vxlan-interface": kind("host", "warn", "Route traffic for the data path address to the interface that has it."),
  "setting-needs-restart": kind("host", "warn", "Run `systemctl restart skeind`; containers keep running."),
  "bridge-in-use": kind(
    "host",
    "warn",
    "Stop all of these containers, and then start them again. The bridge changes when the last one has stopped.",
  ),
  "bridge-change-failed": kind(
    "host",
    "warn",
    "If another network has the subnet, remove that network, or change `bip` or `default-address-pools` and restart the daemon.",
  ),
  "bridge-outside-pools": kind(
    "host",
    "warn",
    "Set `{setting}` to a free address to move the bridge, or to {address} to keep it, and restart the daemon.",
  ),
  "docker-paths": kind("host", "warn", "Point backup jobs and log collectors to {root}."),
  "record-unreadable": kind("host", "warn", "Run the version that wrote it, or restore the file."),
  "volume-claim-unproven": kind(
    "volumes",
    "bad",
    "Check which node has the right data, and name it with `skein service repin {slot} NODE`. If no move or restore explains the claim, the node may be compromised.",
  ),
  "database-two-servers": kind(
    "volumes",
    "bad",
    "Two servers corrupt a database. Remove one or scale it away now, give each its own volume, and check the data against a backup.",
  ),
  "volume-cloned": kind(
    "volumes",
    "warn",
    "The slot does not use it. If the pinned node is lost or has rejoined, choose its copy with `skein service repin {slot} NODE`.",
  ),
  "volume-superseded": kind(
    "volumes",
    "warn",
    "Stop the containers that `docker ps --filter volume={volume}` lists on it. The volume then becomes an old copy, unless it has mount options.",
  ),
  "removal-failed": kind("host", "warn", `Removal is retried; see ${DAEMON_LOG}.`),
  "apparmor-missing": kind("host", "warn", "Install the package `apparmor`."),
  "cdi-invalid": kind("host", "warn", "Correct the CDI specification, or remove it."),
  "check-failed": kind("host", "warn", `See ${DAEMON_LOG}.`),
  "kernel-drift": kind("host", "info", ""),
};

/** The problems that only `skein doctor` reports, because they need probes or are merely advice. */
export const doctorKinds = {
  "daemon-down": kind("host", "bad", `Run \`systemctl start skeind\`; if it fails, see ${DAEMON_LOG}.`),
  "docker-units-missing": kind("host", "info", "Run `skein takeover units`, which first shows what would change."),
  "docker-setting-excluded": kind("host", "info", "Set them in `/etc/skein/skeind.json` if Skein needs them."),
  "docker-setting-overridden": kind(
    "host",
    "info",
    "Remove them from `/etc/skein/skeind.json` to use Docker's values.",
  ),
  "docker-unit-ignored": kind(
    "host",
    "info",
    "Put flags and proxies in `/etc/skein/skeind.json`, and the rest in `systemctl edit skeind`.",
  ),
  "mount-flags-lost": kind(
    "host",
    "warn",
    "Check what it has written or run there, and then run {restart}, which restores the flags.",
  ),
  "program-unsupported": kind(
    "host",
    "info",
    "For production, install a supported version on the host; Skein uses one in `PATH` that is newer than its own.",
  ),
  "address-translated": kind("host", "info", "To use another address, join again with `--advertise-addr`."),
  "behind-nat": kind(
    "host",
    "info",
    "Such a node cannot become a manager. If it has a public address, open the swarm's ports to it, and have it leave and join again.",
  ),
  "address-unknown": kind(
    "gossip",
    "bad",
    `If that node is behind NAT, join it with an \`--advertise-addr\` that all nodes reach. If the address is right, allow TCP and UDP port 7946, ${FIREWALLS}.`,
  ),
  "manager-address": kind(
    "manager-port",
    "bad",
    `If the advertised address is right, route it and allow the swarm's ports. Otherwise ${REJOIN} with \`--advertise-addr\`. On the only manager, run \`docker swarm init --force-new-cluster --advertise-addr ADDRESS\` instead, which removes any other managers.`,
  ),
  "node-unchecked": kind("nodes", "warn", "Run `skein doctor` on it."),
  "quorum-lost": kind(
    "quorum",
    "bad",
    "Start or reconnect more than half of the managers. If they are permanently lost, run `docker swarm init --force-new-cluster` here, which removes them and discards the changes that this manager has not received.",
  ),
  "store-disk-full": kind(
    "quorum",
    "bad",
    "Free up space on that manager's disk, or enlarge it. The manager then recovers by itself.",
  ),
  "store-unusable": kind(
    "quorum",
    "bad",
    `Follow the message, and see ${DAEMON_LOG} on this manager. The manual's page on recovery has the steps for damaged data.`,
  ),
  "manager-port-closed": kind("manager-port", "bad", `Allow {port} {ends}, ${FIREWALLS}. Check that the daemons run.`),
  "manager-session": kind(
    "manager-port",
    "bad",
    "If `docker info` on it lists old manager addresses, run the command from `docker swarm join-token` there. Otherwise allow TCP port 2377 from {name} to the managers, and run `skein doctor` on it.",
  ),
  "route-missing": kind("gossip", "bad", "Correct `ip route` and `ip rule` on it, so that it reaches every node."),
  "gossip-port-closed": kind("gossip", "bad", `Allow {port} {ends}, ${FIREWALLS}. Check that the daemons run.`),
  "gossip-incomplete": kind(
    "gossip",
    "bad",
    `Check that the nodes reach each other's advertised addresses, also behind NAT. ${GOSSIP_PORT} Compare \`skein show gossip\` with \`docker node ls\`, and see ${DAEMON_LOG}.`,
  ),
  "plaintext-public": kind(
    "data-path",
    "warn",
    "Run `skein swarm encryption wireguard`, and create these networks again. With Docker nodes, create them with `--opt encrypted`, or run the swarm over a VPN.",
  ),
  "packet-loss": kind(
    "data-path",
    "bad",
    "Look for a congested or faulty link, or a rate limit; `ip -s link` shows each interface's errors.",
  ),
  "overlay-checksum": kind(
    "data-path",
    "bad",
    "Turn checksum offload off on {name}: `ethtool -K DEVICE tx-checksum-ip-generic off`.",
  ),
  "overlay-tcp": kind(
    "data-path",
    "bad",
    "Possible causes are segmentation offload (`ethtool -k DEVICE`) and a filter that inspects tunnelled packets. Run `skein trace` between two tasks there.",
  ),
  "forwarding-off": kind(
    "forwarding",
    "bad",
    "Run `sysctl -w net.ipv4.ip_forward=1` on it, and find what sets it, such as a file in /etc/sysctl.d.",
  ),
  "forwarding-blocked": kind(
    "forwarding",
    "bad",
    "If those packets are meant to pass, let its forward chains and routes carry them.",
  ),
  "port-translated": kind("forwarding", "warn", "If that is not intended, remove the rule, or publish another port."),
  "port-misrouted": kind(
    "forwarding",
    "bad",
    "Correct `ip route` and `ip rule` on it, so that they leave the containers' subnets alone.",
  ),
  "resolver-silent": kind(
    "dns",
    "bad",
    `Allow loopback traffic in those containers' own rules, and see ${DAEMON_LOG}.`,
  ),
  "overlay-mtu": kind(
    "mtu",
    "bad",
    "Lower the MTU of the hosts' interfaces by {excess}, or create the network with `--opt com.docker.network.driver.mtu={mtu}`.",
  ),
  "certificate-expired": kind(
    "certificates",
    "bad",
    "Run `docker swarm join` on it with a current token; a Docker node must leave the swarm first, which deletes its task containers and swarm state.",
  ),
  "certificate-overdue": kind(
    "certificates",
    "warn",
    `Check its clock and that it reaches the managers; ${DAEMON_LOG} on it shows why renewal fails.`,
  ),
  "root-expiry": kind("certificates", "bad", "Run `docker swarm ca --rotate`."),
  "clock-skew": kind("clocks", "bad", "Synchronize the clocks, for example with `timedatectl set-ntp true`."),
  "versions-mixed": kind("versions", "warn", "Upgrade the nodes to one version, one at a time and workers first."),
  "policy-caller": kind("services", "warn", "Correct the label, or deploy that service."),
  "listener-address": kind(
    "listeners",
    "bad",
    "Make the program listen on 0.0.0.0; for Next.js, set HOSTNAME=0.0.0.0.",
  ),
  "site-errors": kind(
    "services",
    "bad",
    "See `docker service logs {name}` and `skein top {name} --since 1h`. If it is intended, set the label `skein.https.check=false`.",
  ),
  "site-errors-release": kind(
    "services",
    "bad",
    "See `docker service logs {name}`. `skein rollback {stack}` goes back.",
  ),
  "site-errors-update": kind(
    "services",
    "bad",
    "See `docker service logs {name}`. `docker service rollback {name}` goes back.",
  ),
  "listener-missing": kind(
    "listeners",
    "bad",
    "Publish the port on which the program listens, or make it listen on the target port.",
  ),
  "port-hides-program": kind(
    "listeners",
    "warn",
    "Publish another port, or stop that program. The label `skein.publish.address` keeps a service's ports off some addresses.",
  ),
  "volume-left": kind("volumes", "warn", "Constrain the service to the node that has the data, or copy the data over."),
  "volume-start-warning": kind(
    "volumes",
    "warn",
    "Check that the task has the right data, and that no other task can corrupt it. A warning about its start ends with the task.",
  ),
  "volume-unpinned": kind(
    "volumes",
    "warn",
    "If this volume with options is on one node's disk, run `skein service pin {name}`. If the nodes share it, set the label `skein.placement.stay=false`.",
  ),
  "volume-nested": kind(
    "volumes",
    "warn",
    "Before the service restarts, copy the files into its own volume, and mount that at the image's path. The steps are in docs/backups.md, under Nested volumes.",
  ),
  "volume-anonymous": kind(
    "volumes",
    "warn",
    "If the files are needed, copy them into a named volume before the service restarts, and mount that at this path. The steps are in docs/backups.md, under Nested volumes.",
  ),
  "volume-old-copies": kind(
    "disks",
    "warn",
    "Once the volumes work on their nodes, list the copies with `skein old-copy ls` and delete them with `skein old-copy rm ID`.",
  ),
  "cgroups-missing": kind("kernel", "bad", "Mount them: `mount -t cgroup2 none /sys/fs/cgroup`."),
  "package-missing": kind("packages", "bad", "Install it {source}."),
};
