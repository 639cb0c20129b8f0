/** What the kernel of a host whose engine is silent says to a connection to gossip's port. */
import { connect } from "node:net";
import { systemClock } from "../../../base/time/clock.ts";
import { errnoOf } from "../../../base/errors.ts";
import { afterResponsive } from "../../../base/time/responsive-time.ts";

const GOSSIP_PORT = 7946;
const PATIENCE_MS = 300;

/**
 * `refused`: the engine was killed or is restarted, and the containers run on. `accepted`: the engine stands still, for a slow disk
 * or for good. `nothing`: the host is off, or cut off.
 */
export type TcpProbeResult = "refused" | "accepted" | "nothing";

export function probeTcp(host: string, port = GOSSIP_PORT): Promise<TcpProbeResult> {
  return new Promise((resolve) => {
    const socket = connect({ host, port });
    const cancel = afterResponsive(systemClock, PATIENCE_MS, () => finish("nothing"));
    const finish = (answer: TcpProbeResult) => {
      cancel();
      socket.destroy();
      resolve(answer);
    };
    socket.once("connect", () => finish("accepted"));
    socket.once("error", (error) => finish(errnoOf(error) === "ECONNREFUSED" ? "refused" : "nothing"));
  });
}
