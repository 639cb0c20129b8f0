/** A manager joins only the source and the target of a stored move. The sockets stand for connections with certificates. */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { createServer as createHttpServer } from "node:http";
import type { Socket } from "node:net";
import { buffer, json } from "node:stream/consumers";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSchema, VolumeMove_Phase, VolumeMoveSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { messageOf } from "../../../../../src/base/errors.ts";
import { systemClock as clock } from "../../../../../src/base/time/clock.ts";
import { connectThroughManager, connectToTarget } from "../../../../../src/engine/swarm/volumes/connect.ts";
import { VolumeRelay } from "../../../../../src/engine/swarm/volumes/relay.ts";
import { volumeCalls } from "../../../../../src/swarm/calls/volume-calls.ts";
import type { SwarmNode } from "../../../../../src/swarm/types.ts";
import { socketPair } from "../../../../support/transfer-node.ts";
import { stalledAt } from "../../../../support/wait.ts";

const request = { id: "move1", volume: "data", step: "copy" } as const;

class Swarm {
  readonly move = create(VolumeMoveSchema, { id: "move1", volumes: ["data"], sourceNodeId: "a", targetNodeId: "b" });
  /** The node that connects when the target is asked to. */
  answering = "b";
  readonly asked: string[] = [];
  readonly received: Socket[] = [];
  readonly #relay = new VolumeRelay(() => this.#node("m"), clock);

  #node(nodeId: string): SwarmNode {
    const remoteManagers = ["away", "m"].map((id) => ({ nodeId: id, addr: `${id}:2377` }));
    const description = { engine: { plugins: [{ type: "Manager", name: "skein" }] } };
    const control = {
      catchUp: async () => {},
      cluster: () => ({ volumeMoves: [this.move] }),
      node: (id: string) => create(NodeSchema, { id, description }),
      connect: (id: string) => this.#tunnel(id),
    };
    return {
      local: () => ({ nodeId, state: "active", isManager: nodeId === "m", remoteManagers }),
      control: () => control,
      dialVolumes: async (managerId: string) => {
        if (managerId === "away") throw new Error("connection refused");
        const [near, far] = await socketPair();
        void this.#relay.accept(far, nodeId);
        return near;
      },
    } as unknown as SwarmNode;
  }

  async #tunnel(nodeId: string): Promise<Socket> {
    const [near, far] = await socketPair();
    const server = createHttpServer(async (incoming, response) => {
      const { managerId, token, sourceNodeId } = volumeCalls.receive.request.parse(await json(incoming));
      this.asked.push(`${nodeId} for ${sourceNodeId}`);
      response.setHeader("Connection", "close").setHeader("Content-Type", "application/json");
      try {
        const host = { node: () => this.#node(this.answering), clock };
        this.received.push(await connectThroughManager(host, managerId, { op: "receive", token }));
        response.end("{}");
      } catch (error) {
        response.writeHead(500).end(JSON.stringify({ message: messageOf(error) }));
      }
    });
    server.emit("connection", far.resume());
    return near;
  }

  send(from: string, change = {}): Promise<Socket> {
    const host = { node: () => this.#node(from), clock, isSilent: (at: string) => at === "m" };
    return connectToTarget(host, { ...request, ...change }, "b", new AbortController().signal);
  }
}

test("the two nodes of a move are joined through a manager that is reachable, with backpressure", async () => {
  const swarm = new Swarm();
  const source = await swarm.send("a");
  const [target] = swarm.received;
  assert.ok(target);
  assert.deepEqual(swarm.asked, ["b for a"]);
  target.write("ready\n");
  assert.equal(String(await once(source.resume(), "data")), "ready\n");
  const chunk = randomBytes(1 << 16);
  let written = 0;
  const write = () => (written++ < 512 ? source.write(chunk, write) : source.end());
  write();
  assert.ok((await stalledAt(() => written, 100)) < 128, "the relay stops reading while the target does");
  assert.ok((await buffer(target)).equals(Buffer.concat(Array(512).fill(chunk))));
});

test("no other node, volume or move can send", async () => {
  const swarm = new Swarm();
  const refusal = /no move \w+ copies volume \w+ from this node/;
  for (const node of ["third", "b"]) await assert.rejects(swarm.send(node), refusal);
  for (const change of [{ volume: "other" }, { id: "move2" }]) await assert.rejects(swarm.send("a", change), refusal);
  await assert.rejects(swarm.send("a", { step: "read" }), /malformed message/);
  await assert.rejects(swarm.send("a", { id: "x".repeat(1 << 17) }), /too long|closed/);
  for (const phase of [VolumeMove_Phase.COMMITTED, VolumeMove_Phase.ABORTED, VolumeMove_Phase.RECOVERING]) {
    swarm.move.phase = phase;
    await assert.rejects(swarm.send("a"), refusal);
  }
  assert.deepEqual(swarm.asked, []);
});

test("no other node can receive, even with the target's token", async () => {
  const swarm = new Swarm();
  swarm.answering = "third";
  await assert.rejects(swarm.send("a"), /node b cannot receive it: .*this node was not asked to receive a volume/);
  assert.deepEqual(swarm.received, []);
});

test("when one side is lost, the other is closed", async () => {
  const swarm = new Swarm();
  const source = await swarm.send("a");
  swarm.received[0]?.destroy();
  await once(source.resume(), "close");
});
