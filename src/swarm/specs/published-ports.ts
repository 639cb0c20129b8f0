/** Describes a spec's ports as the `skein.publish.*` labels see them. */
import { type PortConfig, PortConfig_Protocol, PortConfig_PublishMode } from "#proto/docker/swarmkit/types_pb.js";
import type { PublishedPortSpec } from "../../base/net/publish-labels.ts";

const protocols = {
  [PortConfig_Protocol.TCP]: "tcp",
  [PortConfig_Protocol.UDP]: "udp",
  [PortConfig_Protocol.SCTP]: "sctp",
} as const;

export const publishedPortSpec = (port: PortConfig): PublishedPortSpec => ({
  protocol: protocols[port.protocol],
  publishedPort: port.publishedPort,
  mode: port.publishMode === PortConfig_PublishMode.INGRESS ? "ingress" : "host",
});
