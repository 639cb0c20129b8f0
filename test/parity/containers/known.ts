/** The known differences, as lines of `differences()`: Skein's value, then the other one. */
import type { Known } from "./verdict.ts";

const EMPTY = String.raw`(null|\[\]|\{\}|""|0|false|absent)`;

export const fromDocker: readonly Known[] = [
  {
    row: "`GraphDriver.Data` is `null`",
    minor: "Docker's containerd image store does the same",
    lines: [/inspect\.GraphDriver\.Data(: null ≠ absent|\.\w+: absent ≠ .*)/],
  },
  {
    row: "an unset option may be spelled otherwise",
    minor: "null, empty, 0 and false mean the same",
    lines: [
      String.raw`HostConfig\.(Blkio\w+|Devices|Dns\w*|Ulimits|KernelMemory(TCP)?|Mounts\.\d\.\w+Options\..*)`,
      String.raw`NetworkSettings\.Networks\.host\.IPAMConfig`,
    ].map((path) => new RegExp(String.raw`inspect\.${path}: ${EMPTY} ≠ ${EMPTY}`)),
  },
  {
    row: "`SecurityOpt` is as requested",
    minor: "Docker adds label=disable, but Skein sets no SELinux labels",
    cases: /^(privileged|host-namespaces)$/,
    lines: [/inspect\.HostConfig\.SecurityOpt: null ≠ \["label=disable"\]/],
  },
  {
    row: "five files of 20 MB",
    lines: [/inspect\.HostConfig\.LogConfig\.Config(\.max-(file|size): "(5|20m)" ≠ absent|: absent ≠ \{\})/],
  },
  {
    row: "`LogPath` is set",
    minor: "the file exists for every log driver except none",
    cases: /^metadata$/,
    lines: [/inspect\.LogPath: ".*-json\.log" ≠ ""/],
  },
  {
    row: "`SandboxKey` is empty",
    minor: "the host's namespace is /proc/1/ns/net",
    cases: /host-network$/,
    lines: [/inspect\.NetworkSettings\.SandboxKey: "" ≠ .*/],
  },
  {
    row: "a task has `Config.StopTimeout`",
    minor: "docker stop and a shutdown honour the service's grace period too",
    cases: /^task-process$/,
    lines: [/inspect\.Config\.StopTimeout: 1 ≠ absent/],
  },
  {
    row: "`IPAMConfig` has only a requested address",
    minor: "a container that is recreated from it must not pin an address that the managers assigned",
    cases: /^attachable$/,
    lines: [/inspect\..*\.IPAMConfig(: null ≠ absent|\.IPv4Address: absent ≠ .*)/],
  },
  {
    row: "`inspect` shows a joined container's own host name",
    minor: "a start does not change the stored configuration",
    cases: /^joined$/,
    lines: [/inspect\.Config\.Hostname: "SHORT-ID" ≠ "peer"/],
  },
  {
    row: "stores the name until that container is renamed",
    cases: /^joined$/,
    lines: [/inspect\.HostConfig\.\w+Mode: "container:peer" ≠ "container:PEER"/],
  },
  {
    row: "have the host's name",
    cases: /^host-namespaces$/,
    lines: [/((exec )?env HOSTNAME|inspect\.Config\.Hostname|text \/etc\/host(s|name)): .*\bhost\b.* ≠ .*SHORT-ID.*/],
  },
  {
    row: "the host name is `buildkitsandbox`",
    minor: "both build protocols share one cache",
    cases: /^build$/,
    lines: [
      /(env HOSTNAME|sysctl kernel\.hostname|text \/etc\/host(s|name)): .*buildkitsandbox.* ≠ .*SHORT-ID.*/,
      /mount \/etc\/\S+ source: .*\/build\/work\/BUILD\/SHORT-ID\/\S+ ≠ .*/,
    ],
  },
  {
    row: "a link's line in /etc/hosts also has the target's short ID",
    minor: "the ID resolves as on other networks",
    cases: /^link$/,
    lines: [
      /text \/etc\/hosts: (.* ::1\s)(.*) (\S+ SHORT-ID \|) (\S+) db peer peer's ID \| ≠ \1localhost \2 \4 db peer peer \| \3/,
    ],
  },
  {
    row: "resolv.conf has no comments",
    minor: "resolvers read the same settings",
    lines: [/resolv\.conf layout: [^#]* ≠ #.*/],
  },
  {
    row: "the root file system, volumes, secrets and configs are private",
    lines: [/mount \/(data|mnt|work|anonymous|new\/dir|settings|run\/secrets\/\w+)? propagation: {2}≠ master/],
  },
  {
    row: "secrets are on one tmpfs for all tasks",
    minor: "the host needs one mount instead of one for each task",
    cases: /^task-secret/,
    lines: [/mount \S+ source: skein-tasks \S+ ≠ tmpfs \S+/, /mount \S+ superblock: rw,mode=700 ≠ ro/],
  },
  {
    row: "each target of a secret has its own owner and mode",
    minor: "that is what the service asks for",
    cases: /^task-secret-twice$/,
    lines: [
      /file \S+(own: regular file 400 1000:0 .* ≠ .* 444 0:0|password: regular file 444 0:0 .* ≠ .* 400 1000:0) .*/,
    ],
  },
  {
    row: "`localhost` resolves only to 127.0.0.1",
    lines: [
      /text \/etc\/hosts: (.* ::1\s)(ip6-localhost .*) ≠ \1localhost \2/,
      /sysctl net\.ipv6\.conf\.(all|default)\.disable_ipv6: 1 ≠ 0/,
    ],
  },
  {
    row: "transmit queue length is 1000",
    minor: "the kernel's default has no effect without a queueing discipline",
    lines: [/queue length of .*: 1000 \| ≠ 0 \|/],
  },
  {
    row: "the service's networks are `eth0`",
    cases: /^task-(overlays|ingress)$/,
    lines: [/order of links: lo \| eth0 10\.29\.1\.N \| eth2 172\.18\.0\.N \| eth1 10\.\S+ ≠ .*/],
  },
  {
    row: "ARP requests are repeated",
    minor: "a new peer is reached sooner",
    lines: [/sysctl net\.ipv4\.neigh\.\(10\.\S+\)\.(mcast_solicit: 30 ≠ 3|retrans_time(_ms)?: (100?) ≠ \d+)/],
  },
  {
    row: "a routing rule for marked replies",
    minor: "it lets tasks see their clients' addresses",
    cases: /^task-ingress$/,
    lines: [
      /rules: (.*) 5100: from all fwmark \S+ lookup 5100 \| (.*) ≠ \1 \2/,
      /sysctl net\.ipv4\.ip_early_demux: 0 ≠ 1/,
      /sysctl net\.ipv4\.tcp_fwmark_accept: 1 ≠ 0/,
    ],
  },
];

/** crun's value, then runc's. */
export const betweenRuntimes: readonly Known[] = [
  { row: "keeps the runtime that it was created with", lines: [/inspect\.HostConfig\.Runtime: "crun" ≠ "runc"/] },
  {
    row: "of a mount's source",
    cases: /^source-flags$/,
    lines: [
      /mount \/mnt options: rw,\S+ ≠ ro,\S+/,
      /mount \/(data|work) options: (r[wo]),relatime ≠ \2,nosuid,nodev,noexec,relatime/,
    ],
  },
  {
    row: "a read-only mount behind an image's link",
    cases: /^diverted-read-only$/,
    lines: [/mount \/work options: rw,\S+ ≠ ro,\S+/, /mount \/mnt options: ro,\S+ ≠ rw,\S+/],
  },
  {
    row: "parent directory of a mount point",
    minor: "only the sticky bit differs",
    lines: [/file \/new: directory 1755 (.*) ≠ directory 755 \1/],
  },
  {
    row: "standard streams",
    minor: "only their group differs",
    lines: [/(exec )?fd \d: pipe 600 (\d+):\d+ ≠ pipe 600 \2:0/],
  },
  {
    row: "`/dev/console` of a container with a terminal",
    minor: "a link and a bind mount lead to the same terminal",
    cases: /^(terminal|terminal-user|task-process)$/,
    lines: [
      /file \/dev\/console: symbolic link .* -> '\/dev\/pts\/0' ≠ character special file .*/,
      /mount \/dev\/console \w+: absent ≠ .*/,
    ],
  },
  {
    row: "a bind with `private`",
    minor: "only the propagation of its submounts differs",
    cases: /^propagation$/,
    lines: [/mount \/work\/below propagation: {2}≠ shared/],
  },
  {
    row: "masked and read-only paths",
    minor: "both runtimes protect them, with other sources and flags",
    lines: [
      /mount \/(proc\/\w+|sys(\/firmware|\/devices\/\S+)?) (superblock|source|type): .*/,
      /mount \/proc\/[\w-]+ options: ro,relatime ≠ .*/,
    ],
  },
  {
    row: "masked and read-only paths",
    minor: "both runtimes protect them, with other sources and flags",
    sometimes: true,
    lines: [/mount \/sys\/fs\/cgroup\S* (superblock|source): .*/, /file \/dev\/core: symbolic link .* ≠ absent/],
  },
];
