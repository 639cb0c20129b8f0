/**
 * A TCP liveness probe. The kernel responds to a SYN even when the daemon cannot, which distinguishes a dead daemon from a
 * dead host.
 */
import { connect, type Socket } from "node:net";
import { errnoOf } from "../errors.ts";
import { systemClock } from "../time/clock.ts";
import { afterResponsive } from "../time/responsive-time.ts";

/** Every firewall between swarm nodes must allow this port. */
export const GOSSIP_PORT = 7946;
const TIMEOUT_MS = 300;
/** Long enough for the kernel to repeat a lost SYN twice. */
const DIAGNOSIS_TIMEOUT_MS = 4_000;

/**
 * - `refused`: the daemon was killed or is restarting, and its containers keep running.
 * - `accepted`: the daemon is listening, though it may be frozen, for example by a slow disk.
 * - `nothing`: the host is down or unreachable.
 */
export type TcpProbeResult = "refused" | "accepted" | "nothing";

export type TcpDialer = (host: string, port: number) => Socket;

export const dialTcp: TcpDialer = (host, port) => connect({ host, port, noDelay: true });

export function probeTcp(host: string, port = GOSSIP_PORT, dial = dialTcp): Promise<TcpProbeResult> {
  return probeSocket(() => dial(host, port), TIMEOUT_MS);
}

/** Like `probeTcp` with a longer timeout, for diagnosis, where a wrong result is worse than a late one. */
export const probePort = (host: string, port: number, dial = dialTcp): Promise<TcpProbeResult> =>
  probeSocket(() => dial(host, port), DIAGNOSIS_TIMEOUT_MS);

/** Probes with the socket that `dial` opens, and closes it. Stalls of this process do not count towards the timeout. */
export function probeSocket(dial: () => Socket, timeoutMs: number): Promise<TcpProbeResult> {
  return new Promise((resolve) => {
    const socket = dial();
    const cancel = afterResponsive(systemClock, timeoutMs, () => finish("nothing"));
    const finish = (result: TcpProbeResult) => {
      cancel();
      socket.destroy();
      resolve(result);
    };
    socket.once("connect", () => finish("accepted"));
    socket.on("error", (error) => finish(errnoOf(error) === "ECONNREFUSED" ? "refused" : "nothing"));
  });
}
