/** Tasks for a manager in a lab, each with what a check of it must report. */
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { type Task, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { ContainerSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { Mount_Type, PortConfig_PublishMode } from "#proto/docker/swarmkit/types_pb.js";

interface Given {
  /** The IDs of an image with BusyBox, and of one for another platform. */
  readonly image: string;
  readonly foreign: string;
  /** It exists, and has no entry `missing`. */
  readonly directory: string;
}

const nothing = /^$/;

const bind = (source: string, target = "/mnt", createmountpoint = false) => ({
  mounts: [{ type: Mount_Type.BIND, source, target, bindOptions: { createmountpoint } }],
});
const volume = (name: string, options: Record<string, string> = {}, subpath = "") => ({
  mounts: [
    {
      type: Mount_Type.VOLUME,
      source: "new",
      target: "/mnt",
      volumeOptions: { subpath, driverConfig: { name, options } },
    },
  ],
});
const hostPort = (publishedPort: number) => ({
  endpoint: { ports: [{ publishedPort, targetPort: 80, publishMode: PortConfig_PublishMode.HOST }] },
});
const bridge = (configFrom = "") => {
  const source = configFrom === "" ? {} : { configFrom: { case: "network", value: configFrom } as const };
  const spec = { annotations: { name: "lan" }, driverConfig: { name: "bridge" }, ...source };
  return { networks: [{ network: { id: "n".repeat(25), spec, driverState: { name: "bridge" } } }] };
};

export function startCases({ image, foreign, directory }: Given): [Task, RegExp][] {
  const missing = `${directory}/missing`;
  function task(
    container: MessageInitShape<typeof ContainerSpecSchema>,
    more: MessageInitShape<typeof TaskSchema> = {},
    nanoCpus = 0n,
  ): Task {
    const value = create(ContainerSpecSchema, container);
    value.image ||= image;
    const { spec } = create(TaskSchema, {
      spec: { runtime: { case: "container", value }, resources: { limits: { nanoCpus } } },
    });
    return { ...create(TaskSchema, more), id: "task", spec };
  }
  return [
    [task({ user: "nobody", init: true, ...volume("local") }, hostPort(5555)), nothing],
    [task(bind(missing)), /bind source path does not exist/],
    [task(bind(missing, "/mnt", true)), nothing],
    [task(bind(directory, "/etc/passwd")), /cannot be mounted onto the image's file/],
    [task({ image: foreign, command: ["sh"] }), /cannot run programs for linux\/s390x/],
    [task({ user: "unknown" }), /unable to find user unknown/],
    [task({ groups: ["unknown"] }), /unable to find group unknown/],
    [task({ command: ["unknown"] }), /"unknown": executable file not found/],
    [task({ command: ["/mnt/script"], ...bind(directory) }), nothing],
    [task({}, { logDriver: { name: "loki" } }), /no log driver named 'loki'/],
    [task({}, { serviceAnnotations: { labels: { "skein.devices": "/dev/fuse" } } }), /not allowed on this node/],
    [task({}, {}, 100_000n * 10n ** 9n), /CPUs/],
    [task({ ulimits: [{ name: "nofile", soft: 1n, hard: 2n ** 40n }] }), /fs.nr_open/],
    [
      task({ sysctls: { "net.core.somaxconn": "99", "net.ipv4.conf.eth1.rp_filter": "0", "kernel.shmmax": "9" } }),
      nothing,
    ],
    [task({ sysctls: { "net.ipv4.unknown": "1", "vm.swappiness": "1" } }), /net.ipv4.unknown.*\n.*vm.swappiness/],
    [task({ sysctls: { "net.core.somaxconn": "many" } }), /refuses sysctl net.core.somaxconn=many/],
    [task({ sysctls: { "net.ipv4.ip_local_port_range": "1000 65000" } }), nothing],
    [task({}, hostPort(2377)), /address already in use/],
    [task(volume("unknown")), /plugin "unknown" not found/],
    [task(volume("local", { colour: "red" })), /invalid option: "colour"/],
    [task(volume("local", {}, "part")), /cannot access path new\/part/],
    [task(volume("local", { type: "none", o: "bind", device: missing })), /the device of volume new does not exist/],
    [task(volume("local", { type: "tmpfs", device: "tmpfs", o: "size=1m" })), nothing],
    [task(volume("local", { type: "tmpfs", device: "tmpfs", o: "colour=red" })), /failed to mount local volume/],
    [task({}, bridge()), nothing],
    [task({}, bridge("absent")), /configuration network "absent" does not exist/],
  ];
}
