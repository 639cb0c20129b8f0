/**
 * Relays volume transfers on a manager. Workers accept no connections, so both nodes of a move connect to one manager,
 * which checks their identities against the stored move and joins the two sockets. Every manager does this, so copying
 * does not depend on the leader.
 */
import type { Socket } from "node:net";
import { VolumeMove_Phase } from "#proto/docker/swarmkit/objects_pb.js";
import { orAbort } from "../../../base/async.ts";
import { forbidden, messageOf, unavailable } from "../../../base/errors.ts";
import { swarmId } from "../../../base/id.ts";
import { splice } from "../../../base/net/splice.ts";
import { type Clock, timeLimit } from "../../../base/time/clock.ts";
import { nodeNameOf } from "../../../swarm/status/names.ts";
import { controlIfAny } from "../../../swarm/optional-control.ts";
import { volumeCalls } from "../../../swarm/calls/volume-calls.ts";
import type { SwarmNode } from "../../../swarm/types.ts";
import type { TransferStepRequest } from "../../../swarm/volumes/transfers.ts";
import { tunnelTo } from "../node-query.ts";
import { HANDSHAKE_TIMEOUT_MS, readLine, refuseHandshake, volumeOpening, writeLine } from "./handshake.ts";
import { callerAt } from "../../../swarm/calls/node-call.ts";

const copyingPhases = [VolumeMove_Phase.COPYING, VolumeMove_Phase.STOPPING, VolumeMove_Phase.FINAL];

export class VolumeRelay {
  readonly #node: () => SwarmNode | undefined;
  readonly #clock: Clock;
  /** The connections that targets were asked to open, by token. */
  readonly #expected = new Map<string, { nodeId: string; arrived: (socket: Socket) => void }>();

  constructor(node: () => SwarmNode | undefined, clock: Clock) {
    this.#node = node;
    this.#clock = clock;
  }

  /** `nodeId` is from the peer's certificate. Never rejects. */
  async accept(socket: Socket, nodeId: string): Promise<void> {
    // Time out before the nodes do, so that they receive the reason for the failure.
    using limit = timeLimit(this.#clock, HANDSHAKE_TIMEOUT_MS / 2);
    socket.setNoDelay(true).on("error", () => {});
    try {
      const opening = await readLine(socket, volumeOpening, limit.signal);
      if (opening.op === "send") return await this.#join(socket, nodeId, opening, limit.signal);
      const expected = this.#expected.get(opening.token);
      if (expected?.nodeId !== nodeId) throw forbidden("this node was not asked to receive a volume");
      this.#expected.delete(opening.token);
      writeLine(socket, {});
      expected.arrived(socket);
    } catch (error) {
      refuseHandshake(socket, error);
    }
  }

  async #join(source: Socket, sourceNodeId: string, { id, volume, step }: TransferStepRequest, signal: AbortSignal) {
    const node = this.#node();
    const control = controlIfAny(node);
    if (!node || !control) throw unavailable("the manager cannot read the swarm's state");
    await control.catchUp(signal).catch((error) => Promise.reject(unavailable(messageOf(error))));
    const move = control
      .cluster()
      .volumeMoves.find((candidate) => candidate.id === id && copyingPhases.includes(candidate.phase));
    const target =
      move?.sourceNodeId === sourceNodeId && move.volumes.includes(volume) && control.node(move.targetNodeId);
    if (!target) throw forbidden(`no move ${id} copies volume ${volume} from this node`);
    const token = swarmId();
    const { promise, resolve } = Promise.withResolvers<Socket>();
    this.#expected.set(token, { nodeId: target.id, arrived: resolve });
    try {
      const request = { id, volume, step, sourceNodeId, managerId: node.local().nodeId, token };
      await callerAt(tunnelTo(control, target), signal)(volumeCalls.receive, request);
      const socket = await orAbort(promise, signal);
      writeLine(source, {});
      splice(source, socket);
    } catch (error) {
      void promise.then((socket) => socket.destroy());
      throw unavailable(`node ${nodeNameOf(target)} cannot receive it: ${messageOf(error)}`);
    } finally {
      this.#expected.delete(token);
    }
  }
}
