/** The schema of a container's record on disk: everything that must survive a daemon restart or power loss. */
import { bool, type Decoded, type Decoder, dict, int, list, num, optional, str, struct } from "../../base/go-json.ts";
import type { IngressPort } from "../../network/types.ts";
import { containerConfig, endpointSettings, hostConfig } from "../request-schemas.ts";
import type { Status } from "./container-states.ts";

/**
 * Decodes an enum whose default is `first`. An unknown value is rejected rather than defaulted, because a container
 * created by a later version would otherwise run with the wrong settings.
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
  /** The plugin that has the volume; absent for a local one. */
  driver: optional(str),
  /** Id of the image, "" otherwise. */
  image: str,
  /** Path on the host; "" for tmpfs and images. */
  source: str,
  target: str,
  /** As the client wrote it: "ro", "z"… */
  mode: str,
  rw: bool,
  /**
   * Whether submounts of a read-only mount are writable. "" makes them read-only if the kernel supports it, as in
   * Docker.
   */
  below: oneOf("", "writable", "readonly"),
  propagation: str,
  /** tmpfs and mount options handed to the kernel. */
  options: list(str),
  /** The volume was created for this unnamed mount, so `rm -v` removes it with the container. Absent in format 1. */
  own: optional(bool),
  /** Used in format 1, which lacks `own`: the volume has a generated name, whichever container created it. */
  anonymous: bool,
  /** Populate the volume from the image's files at `target` if it is empty. */
  copyUp: bool,
  /** The mount came from `HostConfig.Mounts`, which inspect needs to know. */
  fromMounts: bool,
  subpath: str,
});
export type MountPoint = Decoded<typeof mountPoint>;

const networkUse = struct({
  settings: endpointSettings,
  /** The network that it was last connected to; "" before the first connect. */
  networkId: str,
  /** Written by earlier versions and ignored: the network controller stores the endpoint (`network/endpoint.ts`). */
  endpoint: () => undefined,
  /** The id of the managers' address allocation, on attachable swarm networks. */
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

/** The service binding of a task's endpoint. It is stored so that a restarted daemon can restore service discovery. */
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
  /**
   * The container was stopped by a host shutdown. Its exit code is irrelevant, and its restart policy starts it after
   * the boot.
   */
  endedByHost: optional(bool),
  /** Present for containers of swarm tasks. */
  task: optional(
    struct({
      /** Identifies the version of the service. Containers of 0.6 and earlier have none. */
      version: optional(str),
      attachments: list(taskAttachment),
      policy: optional(
        struct({
          service: str,
          stack: str,
          labels: dict(str),
          stackServices: list(struct({ name: str, aliases: list(str) })),
        }),
      ),
      /** Secrets and configs: `path` is on a tmpfs of this host. */
      files: list(struct({ target: str, path: str })),
    }),
  ),
});
export type ContainerRecord = Decoded<typeof containerRecord>;
