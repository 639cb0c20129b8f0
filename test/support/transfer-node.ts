/** One node's volumes and transfers, without an engine or a swarm. */
import { once } from "node:events";
import { realpathSync } from "node:fs";
import { connect, createServer, type Socket } from "node:net";
import { nullLogger } from "../../src/base/log.ts";
import { hexId } from "../../src/base/id.ts";
import { systemClock } from "../../src/base/time/clock.ts";
import { VolumeStore } from "../../src/engine/store/volumes.ts";
import type { TransferJobs } from "../../src/engine/volumes/transfer/jobs.ts";
import { LocalTransfers } from "../../src/engine/volumes/transfer/transfers.ts";
import type { PassRequest, PassStatus, TransferStepRequest, VolumeSurvey } from "../../src/swarm/volumes/transfers.ts";

export async function socketPair(): Promise<[Socket, Socket]> {
  const path = `\0skein-test-${hexId()}`;
  const server = createServer({ pauseOnConnect: true }).listen(path);
  const near = connect(path);
  const [far] = await once(server, "connection");
  server.close();
  return [near.on("error", () => {}), far.on("error", () => {})];
}

export class TransferNode {
  readonly dir: string;
  readonly store: VolumeStore;
  readonly transfers: LocalTransfers;
  /** The containers that mount any volume. */
  users: VolumeSurvey["users"] = [];
  /** Where this node's connections lead. */
  peer: TransferNode | undefined;
  /** Called with this node's end of each connection that it opens. */
  onConnect: (socket: Socket, request: TransferStepRequest) => void = () => {};

  constructor(nodeId: string, dir: string, jobs: TransferJobs) {
    const [clock, log] = [systemClock, nullLogger];
    this.store = new VolumeStore(dir, clock, log, () => this.users.map(({ container }) => container));
    this.dir = realpathSync(dir);
    this.transfers = new LocalTransfers({
      dir: this.dir,
      store: this.store,
      jobs,
      clock,
      log,
      nodeId: () => nodeId,
      usersOf: () => this.users,
      bindersOf: () => [],
      connect: async (request) => {
        const [near, far] = await socketPair();
        try {
          if (!this.peer) throw new Error("the target is away");
          await this.peer.transfers.receive(request, nodeId, async () => far);
        } catch (error) {
          for (const socket of [near, far]) socket.destroy();
          throw error;
        }
        this.onConnect(near, request);
        return near;
      },
    });
  }

  /** Returns the path of the new volume. */
  async create(name: string, labels: Record<string, string> = {}): Promise<string> {
    const { volume } = this.store.create({ name, labels });
    await this.store.durable(name);
    return volume.path;
  }

  /** Repeats the request until the pass has ended, as the leader does. */
  async pass(request: PassRequest): Promise<PassStatus> {
    const status = await this.transfers.copy(request);
    return status.state === "running" ? await this.pass(request) : status;
  }
}
