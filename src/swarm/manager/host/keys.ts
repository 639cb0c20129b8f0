/** A manager's data keys, their exchange with the other managers, and the unlock key under which they are stored. */
import type { Cluster } from "#proto/docker/swarmkit/objects_pb.js";
import { writeCredentials } from "../../ca/files.ts";
import { DataKeys } from "../../store/data-keys.ts";
import type { EtcdClient } from "../../store/etcd/client.ts";
import { pushKey, receivedKeys, requestKey } from "../membership/keys/key-exchange.ts";
import { KeyPurge } from "../membership/keys/key-purge.ts";
import { UnlockKeyDelivery } from "../membership/keys/unlock-key-delivery.ts";
import { DataKeyRotation } from "../membership/leadership/data-key-rotation.ts";
import type { JoinResult } from "../membership/leadership/join.ts";
import type { Members } from "../membership/leadership/members.ts";
import type { ForkRecord } from "../membership/split-brain/fork-record.ts";
import type { OpenStore } from "../membership/store/store-member.ts";
import type { ManagerOptions } from "../types.ts";
import type { ManagerPeers } from "./peers.ts";
import type { ManagerTransport } from "./transport.ts";

type Options = Pick<ManagerOptions, "stateDir" | "bootstrap" | "clock" | "log">;

interface Dependencies {
  readonly nodeId: string;
  readonly transport: Pick<ManagerTransport, "credentials" | "connect">;
  readonly peers: Pick<ManagerPeers, "nodes" | "addrOf" | "alone" | "staggerIndex">;
  readonly forks: Pick<ForkRecord, "isPending">;
  readonly client: () => EtcdClient;
  readonly cluster: () => Cluster | undefined;
}

export class ManagerKeys {
  readonly dataKeys: DataKeys;
  readonly unlockKey: UnlockKeyDelivery;
  readonly #options: Options;
  readonly #dependencies: Dependencies;

  constructor(options: Options, dependencies: Dependencies) {
    const { clock, log, stateDir } = options;
    this.#options = options;
    this.#dependencies = dependencies;
    this.dataKeys = new DataKeys({
      keys: dependencies.transport.credentials.dataKeys,
      save: (dataKeys) => writeCredentials(stateDir, { dataKeys }),
      request: (id, signal) => this.#request(id, signal),
    });
    this.unlockKey = new UnlockKeyDelivery({ stateDir, clock, log, cluster: dependencies.cluster });
  }

  onJoined(join: JoinResult): void {
    const first = join.dataKey.length > 0 ? [{ generation: 0, key: join.dataKey }] : [];
    this.dataKeys.add([...first, ...receivedKeys(join.dataKeys)]);
    writeCredentials(this.#options.stateDir, { dataKeys: this.dataKeys.list, unlockKey: join.unlockKey });
  }

  onStoreOpen(): void {
    this.unlockKey.follow();
    for (const warning of this.unlockKey.warnings) this.#options.log.warn(warning);
    // Keys from other managers were only in memory until now, because the unlock key to store them under was unknown.
    this.dataKeys.save();
  }

  startPurge(): KeyPurge {
    const { clock, log } = this.#options;
    const { client, nodeId, peers } = this.#dependencies;
    return new KeyPurge({ keys: this.dataKeys, nodeId, clock, log, client, turn: () => peers.staggerIndex });
  }

  /** Creates the data key rotation, which only the leader runs. */
  createRotation({ backend, store }: OpenStore, members: Members): DataKeyRotation {
    const { clock, log } = this.#options;
    const { client, nodeId, peers, transport } = this.#dependencies;
    return new DataKeyRotation({
      keys: this.dataKeys,
      backend,
      members,
      nodeId,
      client,
      sendKey: (node, key) => {
        const addr = store.view.get("node", node)?.managerStatus?.addr ?? peers.addrOf(node) ?? "";
        return pushKey(transport.connect, addr, key, log);
      },
      clock,
      log,
    });
  }

  #request(id: string, signal: AbortSignal) {
    const { bootstrap, clock, log } = this.#options;
    const { forks, nodeId, peers, transport } = this.#dependencies;
    const others = () => peers.nodes.flatMap((node) => (node === nodeId ? [] : (peers.addrOf(node) ?? [])));
    const alone = () => peers.alone || bootstrap !== undefined || forks.isPending;
    return requestKey({ others, alone, connect: transport.connect, clock, log }, id, signal);
  }
}
