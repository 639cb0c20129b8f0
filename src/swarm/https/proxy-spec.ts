/** The specs of the proxy's service and network. Pure. */
import { create } from "@bufbuild/protobuf";
import { durationFromMs } from "@bufbuild/protobuf/wkt";
import {
  type NetworkSpec,
  NetworkSpecSchema,
  type ServiceSpec,
  ServiceSpecSchema,
} from "#proto/docker/swarmkit/specs_pb.js";
import { Mount_Type, UpdateConfig_FailureAction, UpdateConfig_UpdateOrder } from "#proto/docker/swarmkit/types_pb.js";
import { HTTPS_PROXY, PROXY_NETWORK_LABEL } from "../../base/net/https-labels.ts";
import { relayPortName } from "../../base/net/relay-port.ts";
import { POLICY_DEFAULT_LABEL } from "../../base/policy/labels.ts";
import type { RequiredEncryption } from "../manager/deciding/overlay/encryption.ts";
import { proxyPorts, relayPorts, SERVED_SOCKET } from "./haproxy.ts";

export const DEFAULT_PROXY_IMAGE = "haproxy:3.2-alpine";
/** A tmpfs, so that no key reaches a worker's disk. */
export const PROXY_DIRECTORY = "/run/skein";
export const proxyPublishedPorts = [80, 443];
/** The user `haproxy` of the official image. */
const PROXY_USER = "99:99";

/** Replaces the image's entrypoint, which would add the same flags, but cannot wait for a configuration. */
const startScript = `trap 'exit 0' USR1 TERM
until [ -e ${PROXY_DIRECTORY}/current/haproxy.cfg ]; do sleep 0.2; done
exec haproxy -W -db -f ${PROXY_DIRECTORY}/current/haproxy.cfg`;

export function proxyNetworkSpec(encryption: RequiredEncryption | undefined): NetworkSpec {
  const options = encryption ? { encrypted: encryption === "esp" ? "" : encryption } : undefined;
  const labels = { [POLICY_DEFAULT_LABEL]: "deny", [PROXY_NETWORK_LABEL]: "true" };
  return create(NetworkSpecSchema, {
    annotations: { name: HTTPS_PROXY, labels },
    driverConfig: { name: "overlay", options },
    internal: true,
  });
}

/** A container without privileges that runs a shell script in the proxy's image. */
const confined = (image: string, script: string) => ({
  image,
  command: ["sh", "-c", script],
  user: PROXY_USER,
  readOnly: true,
  init: false,
  capabilityDrop: ["ALL"],
  privileges: { noNewPrivileges: true },
  sysctls: { "net.ipv4.ip_forward": "0" },
  stopSignal: "SIGUSR1",
});

export function proxyServiceSpec(image: string, constraints: readonly string[], networkId: string): ServiceSpec {
  const portName = (scheme: keyof typeof relayPorts) => relayPortName(relayPorts[scheme]);
  const container = {
    ...confined(image, startScript),
    // A port's new name alone would replace no task.
    env: ["SKEIN_RELAY_PORTS=true"],
    mounts: [
      { type: Mount_Type.TMPFS, target: PROXY_DIRECTORY, tmpfsOptions: { sizeBytes: 64n << 20n, mode: 0o1777 } },
    ],
    stopGracePeriod: durationFromMs(30_000),
    // A new proxy gets no connections until it is configured, however long the leader is away.
    healthcheck: {
      test: ["CMD", "grep", "-q", `@${SERVED_SOCKET}`, "/proc/net/unix"],
      startPeriod: durationFromMs(24 * 3_600_000),
      startInterval: durationFromMs(1_000),
      interval: durationFromMs(30_000),
      timeout: durationFromMs(30_000),
      retries: 3,
    },
  };
  const order = UpdateConfig_UpdateOrder.START_FIRST;
  return create(ServiceSpecSchema, {
    annotations: { name: HTTPS_PROXY, labels: { "skein.policy.to": "none", "skein.balance": "local" } },
    mode: { case: "global", value: {} },
    task: {
      runtime: { case: "container", value: container },
      networks: [{ target: networkId }],
      placement: { constraints: [...constraints] },
      logDriver: { name: "json-file", options: { "max-size": "10m", "max-file": "3" } },
    },
    update: { parallelism: 1n, order, failureAction: UpdateConfig_FailureAction.ROLLBACK },
    rollback: { parallelism: 1n, order },
    endpoint: {
      ports: [
        { name: portName("http"), publishedPort: 80, targetPort: proxyPorts.http },
        { name: portName("https"), publishedPort: 443, targetPort: proxyPorts.https },
      ],
    },
  });
}
