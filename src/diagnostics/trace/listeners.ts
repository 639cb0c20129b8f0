/** Diagnoses a probe that reached its target, by examining the target's listening sockets. Pure. */
import { formatHostPort } from "../../base/net/host-port.ts";
import { HOST_PLACE } from "../../network/trace/protocol.ts";
import { portLabel } from "./destination.ts";
import { deliveryOf, pathEndLabel, type ProbedPath } from "./path.ts";
import { composeAdvice } from "../../swarm/specs/compose-services.ts";
import { broken, type TraceVerdict } from "./types.ts";
import { isLoopback } from "../../base/net/address.ts";
import { shellWord } from "../../base/quoting.ts";
import { count } from "../../base/text.ts";

const MAX_LISTED = 5;

export function listOf(items: readonly string[]): string {
  const all = [...new Set(items)];
  const shown = all.length > MAX_LISTED ? [...all.slice(0, MAX_LISTED), `${all.length - MAX_LISTED} more`] : all;
  return shown.length > 1 ? `${shown.slice(0, -1).join(", ")} and ${shown.at(-1)}` : shown.join("");
}

/**
 * Reports that no socket listens on the probe's port and address. Returns undefined if a socket does, or if the target
 * was not observed.
 */
export function listenerFault(path: ProbedPath): TraceVerdict | undefined {
  const { target, published, protocol, result } = path;
  const delivery = deliveryOf(path);
  const all = target.host?.report?.listeners[target.place];
  if (!delivery || !all || protocol === "icmp") return undefined;
  // With the PROXY protocol, the daemon's own socket accepts the connection. Look for the application's socket instead.
  const port = published?.proxied ? target.port : delivery.port;
  const sockets = all.filter(
    (socket) => socket.port === port || !published?.proxied || socket.address !== target.address,
  );
  const isIpv6 = target.address.includes(":");
  // A reset despite a socket on [::] means that it is IPv6-only.
  const wildcards = isIpv6 ? ["::"] : result.reply === "reset" ? ["0.0.0.0"] : ["0.0.0.0", "::"];
  const onPort = sockets.filter((socket) => socket.port === port);
  if (onPort.some(({ address }) => [...wildcards, target.address, delivery.address].includes(address)))
    return undefined;

  const name = pathEndLabel(target);
  const wanted = portLabel({ port, protocol });
  if (onPort.length > 0) {
    const remedy = `make it listen on ${formatHostPort({ host: isIpv6 ? "::" : "0.0.0.0", port })}`;
    const bound = listOf(onPort.map(({ address }) => formatHostPort({ host: address, port })));
    return broken("wrong-address", `${name} listens on ${bound} only, not on ${target.address}`, remedy);
  }
  if (target.place === HOST_PLACE) {
    const problem = `${name} has no published port ${wanted}, and no program listens there`;
    return broken("not-published", problem, "see its ports with `skein show ports`");
  }
  const open = sockets.filter(({ address }) => !isLoopback(address)).sort((a, b) => a.port - b.port);
  const ports = listOf(open.map((socket) => String(socket.port)));
  const [first] = open;
  if (!first) {
    const local = listOf(sockets.map(({ address, port }) => formatHostPort({ host: address, port })));
    const others = local === "" ? `or any other ${protocol.toUpperCase()} port` : `(it listens only on ${local})`;
    const problem = `The probe arrives, but nothing in ${name} listens on port ${wanted} ${others}`;
    return broken("not-listening", problem, "check its command and its logs");
  }
  if (!published) {
    return broken(
      "wrong-port",
      `${name} listens on port ${ports}, not on ${wanted}`,
      `connect to port ${first.port}, or reconfigure it`,
    );
  }
  const udp = protocol === "udp" ? "/udp" : "";
  const change = `--publish-rm ${port}${udp} --publish-add ${published.port}:${first.port}${udp}`;
  return broken(
    "wrong-target-port",
    `Published port ${published.port} leads to port ${wanted} of ${name}, which listens on port ${ports}`,
    published.isCompose
      ? composeAdvice(`set the entry of \`ports\` to ${published.port}:${first.port}${udp}`)
      : published.isMesh
        ? `run \`docker service update ${change} ${shellWord(published.owner)}\``
        : `publish it as ${published.port}:${first.port}${udp}`,
  );
}

/**
 * Reports a listener that does not accept its connections. A TCP probe alone cannot show this, because the kernel
 * answers the SYN.
 */
export function stalledListenerFault(path: ProbedPath): TraceVerdict | undefined {
  const { target } = path;
  const delivery = deliveryOf(path);
  const port = path.published?.proxied ? target.port : delivery?.port;
  const stalled = target.host?.report?.stalledListeners[target.place]?.find(
    (listener) => listener.port === port && ["0.0.0.0", "::", target.address].includes(listener.address),
  );
  if (!stalled) return undefined;
  const problem = `Only the kernel of ${pathEndLabel(target)} answers on port ${port}/tcp, and connections are not accepted`;
  if (stalled.isFrozen)
    return broken("backlog", `${problem}: the listening process is stopped or paused`, "resume or restart it");
  return broken(
    "backlog",
    `${problem}: its accept queue holds ${count(stalled.waiting, "connection")} and did not shrink for a second`,
    "check whether the application is stuck or overloaded",
  );
}
