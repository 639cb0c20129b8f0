/** What Skein's package holds on a systemd machine: memory, descriptors, mounts, kernel objects and disk space. */
import type { Machine } from "../../test/support/machine.ts";

const daemons = {
  skeind: "$(systemctl show --property=MainPID --value skeind.service)",
  resolver: "$(pgrep -o skein-resolver)",
  containerd: "$(pgrep -ox containerd)",
  etcd: "$(pgrep -ox etcd)",
};

const inEachNamespace = (command: string) =>
  `for ns in /proc/1/ns/net /run/skein/netns/*; do nsenter --net=$ns ${command}; done | wc -l`;
const megabytes = (paths: string) => `du -cxsm ${paths} | tail -1 | cut -f1`;

/** Each command prints one number. */
const probes: Record<string, string> = {
  ...Object.fromEntries(
    Object.entries(daemons).flatMap(([name, pid]) => [
      [`${name}, anonymous MiB`, `awk '/^RssAnon/ { print int($2 / 1024) }' /proc/${pid}/status`],
      [`${name}, descriptors`, `cd /proc/${pid}/fd && ls | wc -l`],
    ]),
  ),
  processes: "ps -e --no-headers | wc -l",
  mounts: `wc -l </proc/${daemons.skeind}/mountinfo`,
  cgroups: "find /sys/fs/cgroup -type d | wc -l",
  "network namespaces": "ls /run/skein/netns/ | wc -l",
  links: inEachNamespace("ip -o link"),
  "permanent neighbours": inEachNamespace("ip neigh show nud permanent"),
  "forwarding entries": inEachNamespace("bridge fdb show"),
  "lines of nftables rules": inEachNamespace("nft list ruleset"),
  containers: "docker ps -aq | wc -l",
  volumes: "docker volume ls -q | wc -l",
  images: "docker images -aq | wc -l",
  "files in /run": "find /run -xdev | wc -l",
  "temporary files": "find /tmp /var/tmp -xdev | wc -l",
  "swarm state, MiB": megabytes("/var/lib/skein/swarm"),
  "all data, MiB": megabytes("/var/lib/skein"),
};

/** The host needs `nft`. A figure that could not be read is NaN. */
export async function hostUsage(host: Machine): Promise<Record<string, number>> {
  const script = Object.values(probes).map((command) => `echo "=$({ ${command}; } 2>/dev/null)"`);
  const lines = (await host.run(script.join("\n"))).split("\n");
  return Object.fromEntries(
    Object.keys(probes).map((name, at) => [name, Number.parseFloat(lines[at]?.slice(1) ?? "")]),
  );
}
