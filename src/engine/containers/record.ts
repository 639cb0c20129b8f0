/** What is kept of a container on disk: everything that must survive the daemon and a power cut. */
import { bool, dict, int, list, num, optional, type Decoder, type Decoded, str, struct } from "../../base/go-json.ts";
import type { IngressPort } from "../../network/types.ts";
import { containerConfig, endpointSettings, hostConfig } from "../request-schemas.ts";
import type { Status } from "./lifecycle/states.ts";

/**
 * One of the words that this version knows. Another one is refused, and never taken for the first: a later version's
 * container would run as something else. The first one stands for none.
 */
const oneOf =
  <T extends string>(first: T, ...others: T[]): Decoder<T> =>
  (value, path) => {
    if (value === undefined || value === null) return first;
    const known = [first, ...others].find((word) => word === value);
    if (known === undefined) throw new Error(`unknown ${path} ${JSON.stringify(value)}`);
    return known;
  };

const status: Decoder<Status> = (value, path) => {
  if (typeof value !== "string") throw new Error("it has no status");
  return oneOf<Status>("created", "running", "paused", "restarting", "exited", "removing", "dead")(value, path);
};

const state = struct({
  status,
  pid: int,
  exitCode: int,
  error: str,
  oomKilled: bool,
  startedAt: str,
  finishedAt: str,
});

const mountPoint = struct({
  type: oneOf("bind", "volume", "tmpfs", "image"),
  /** Name of the volume or the image, "" otherwise. */
  name: str,
  /** Id of the image, "" otherwise. */
  image: str,
  /** Path on the host; "" for tmpfs and images. */
  source: str,
  target: str,
  /** As the client wrote it: "ro", "z"… */
  mode: str,
  rw: bool,
  /** Whether what is mounted below a read-only mount can be written: "" where the kernel knows no other way, as Docker. */
  below: oneOf("", "writable", "readonly"),
  propagation: str,
  /** tmpfs and mount options handed to the kernel. */
  options: list(str),
  /** The volume was made for this mount, which names none: it goes with the container by `rm -v`. Absent in format 1. */
  own: optional(bool),
  /** In format 1, where nothing says `own`: the volume has no name of anybody's choice, whoever made it. */
  anonymous: bool,
  /** Copy what the image has at `target` into the volume when it is empty. */
  copyUp: bool,
  /** Where it was asked for, so that inspect can tell. */
  fromMounts: bool,
  subpath: str,
});
export type MountPoint = Decoded<typeof mountPoint>;

const networkUse = struct({
  settings: endpointSettings,
  /** The network it was connected to last, "" before the first time. */
  networkId: str,
  /** Written by earlier versions and passed over: the network room knows it (`network/endpoint.ts`). */
  endpoint: () => undefined,
  /** The managers' promise of an address, for attachable swarm networks. */
  attachmentId: str,
});
export type NetworkUse = Decoded<typeof networkUse>;

const ingressPorts: Decoder<readonly IngressPort[]> = list(
  struct({
    name: str,
    protocol: oneOf("tcp", "udp", "sctp"),
    targetPort: int,
    publishedPort: int,
    bound: optional(list(str)),
    local: optional(bool),
    proxy: optional(bool),
  }),
);

/** A network's endpoint of a swarm task; kept so that a restart of the daemon can give discovery back. */
const service = optional(
  struct({
    id: str,
    name: str,
    vip: str,
    aliases: list(str),
    ingressPorts,
  }),
);

const taskAttachment = struct({
  networkId: str,
  networkName: str,
  lbAddress: str,
  request: struct({
    name: str,
    aliases: list(str),
    ipv4: str,
    ipv6: str,
    mac: str,
    driverOptions: dict(str),
    service,
  }),
});
export type StoredAttachment = Decoded<typeof taskAttachment>;

export const containerRecord = struct({
  id: str,
  name: str,
  created: str,
  /** "sha256:…" */
  imageId: str,
  path: str,
  args: list(str),
  config: containerConfig,
  hostConfig,
  networks: dict(networkUse),
  mounts: list(mountPoint),
  state,
  restartCount: int,
  restartDelay: num,
  manuallyStopped: bool,
  started: bool,
  /** It ran until the machine went down: the end says nothing about it, and its restart policy starts it after the boot. */
  endedByHost: optional(bool),
  /** Present for containers of swarm tasks. */
  task: optional(
    struct({
      attachments: list(taskAttachment),
      /** Secrets and configs: `path` is on a tmpfs of this host. */
      files: list(struct({ target: str, path: str })),
    }),
  ),
});
export type ContainerRecord = Decoded<typeof containerRecord>;
