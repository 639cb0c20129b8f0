/**
 * Connects to a TCP port of a container, for `skein forward`. The connection starts in the container's network namespace
 * and goes to its own network address, never to loopback, where servers such as PostgreSQL's image ask for no password.
 */
import { once } from "node:events";
import type { Socket } from "node:net";
import { networkInterfaces } from "node:os";
import { conflict, errnoOf, messageOf, unavailable } from "../../../base/errors.ts";
import { timeLimit } from "../../../base/time/clock.ts";
import { openNetNs } from "../../../kernel/netns.ts";
import { boundSockets } from "../../../kernel/sockets/sockdiag.ts";
import { tcpConnectIn } from "../../../kernel/sockets/socket.ts";
import type { NetNs } from "../../../kernel/types.ts";
import type { EngineContext } from "../../context.ts";
import type { Container } from "../../store/container.ts";
import type { PortTarget } from "../../types.ts";
import { emitContainer } from "../event-attributes.ts";
import { requireRunning } from "./exec.ts";

const CONNECT_TIMEOUT_MS = 10_000;

function namespaceOf(container: Container): NetNs {
  requireRunning(container, "forwarding a port");
  return openNetNs(`/proc/${container.record.state.pid}/ns/net`);
}

function targetIn(ns: NetNs, { name }: Container, port: number): PortTarget {
  const addresses = Object.values(ns.run(networkInterfaces))
    .flatMap((found) => found ?? [])
    .filter(({ internal, scopeid }) => !internal && !scopeid)
    .sort((first, second) => first.family.localeCompare(second.family))
    .map(({ address }) => address);
  const [first] = addresses;
  if (!first) throw conflict(`container ${name} has no network address`);
  const bound = boundSockets(ns, "tcp").flatMap((socket) => (socket.port === port ? socket.address : []));
  const isWildcard = bound.includes("0.0.0.0") || bound.includes("::");
  const address = isWildcard ? first : addresses.find((candidate) => bound.includes(candidate));
  if (address) return { container: name, address };
  const problem =
    bound.length > 0
      ? `container ${name} listens on port ${port} only at ${bound.join(" and ")}, and not at its network address`
      : `nothing listens on port ${port} in container ${name}`;
  return { container: name, address: first, problem };
}

export function portTarget(container: Container, port: number): PortTarget {
  using ns = namespaceOf(container);
  return targetIn(ns, container, port);
}

export async function connectToPort(ctx: EngineContext, container: Container, port: number): Promise<Socket> {
  using ns = namespaceOf(container);
  const { address, problem } = targetIn(ns, container, port);
  const socket = tcpConnectIn(ns, address, port, { allowHalfOpen: true }).on("error", () => {});
  using limit = timeLimit(ctx.clock, CONNECT_TIMEOUT_MS);
  try {
    await once(socket, "connect", { signal: limit.signal });
  } catch (error) {
    socket.destroy();
    const reason = limit.signal.aborted ? "it did not respond" : (errnoOf(error) ?? messageOf(error));
    throw unavailable(problem ?? `failed to connect to port ${port} of container ${container.name}: ${reason}`);
  }
  emitContainer(ctx, container, "forward", { port: String(port) });
  return socket.setNoDelay();
}
