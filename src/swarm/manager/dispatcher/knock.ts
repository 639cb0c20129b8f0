/** What the kernel of a host whose engine is silent says to a connection to gossip's port. */
import { connect } from "node:net";
import { errnoOf } from "../../../base/errors.ts";

const GOSSIP_PORT = 7946;
const PATIENCE_MS = 300;

/**
 * `refused`: the engine was killed or is restarted, and the containers run on. `accepted`: the engine stands still, for a slow disk
 * or for good. `nothing`: the host is off, or cut off.
 */
export type KnockAnswer = "refused" | "accepted" | "nothing";

export function knock(host: string, port = GOSSIP_PORT): Promise<KnockAnswer> {
  return new Promise((resolve) => {
    const socket = connect({ host, port, timeout: PATIENCE_MS });
    const finish = (answer: KnockAnswer) => {
      socket.destroy();
      resolve(answer);
    };
    socket.once("connect", () => finish("accepted"));
    socket.once("timeout", () => finish("nothing"));
    socket.once("error", (error) => finish(errnoOf(error) === "ECONNREFUSED" ? "refused" : "nothing"));
  });
}
