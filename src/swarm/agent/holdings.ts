/**
 * Reports this node's holdings: the overlay networks and addresses that it is using. Managers that were restored from a
 * backup request this report, because they do not know what was allocated after the backup.
 */
import { create } from "@bufbuild/protobuf";
import {
  HeldAddressSchema,
  type HeldNetwork,
  HeldNetworkSchema,
  type Holdings,
  type Task,
} from "#proto/docker/swarmkit/objects_pb.js";
import type { Logger } from "../../base/log.ts";
import { vnisOf } from "../manager/deciding/allocator/drivers.ts";
import { taskContainerName } from "../specs/templates.ts";
import type { Executor } from "../types.ts";

/** Adds the tasks' addresses to the host's networks. A task that is being prepared may not have its networks yet. */
function withTasks(onHost: readonly HeldNetwork[], tasks: readonly Task[]): HeldNetwork[] {
  const networks = new Map(onHost.map((network) => [network.id, { ...network, addresses: [...network.addresses] }]));
  for (const task of tasks) {
    if (task.spec?.runtime.case === "attachment") continue;
    for (const { network, addresses } of task.networks) {
      // The IPv6 address is derived from the IPv4 one.
      const address = addresses.find((candidate) => !candidate.includes(":"));
      if (!network || !address) continue;
      const { id, ipam, spec } = network;
      const subnets = ipam?.configs.map(({ subnet }) => subnet) ?? [];
      const name = spec?.annotations?.name ?? "";
      const held = networks.get(id) ?? create(HeldNetworkSchema, { id, name, subnets, vnis: vnisOf(network) });
      held.addresses.push(create(HeldAddressSchema, { address, taskId: task.id, name: taskContainerName(task) }));
      networks.set(id, held);
    }
  }
  return [...networks.values()];
}

export class HoldingsReporter {
  readonly #executor: Pick<Executor, "heldNetworks" | "reattach">;
  readonly #tasks: () => Task[];
  readonly #log: Logger;
  #isReattaching = false;

  constructor(executor: Pick<Executor, "heldNetworks" | "reattach">, tasks: () => Task[], log: Logger) {
    this.#executor = executor;
    this.#tasks = tasks;
    this.#log = log;
  }

  /**
   * Returns the networks to report in a heartbeat. `requested` is the `holdings` field of this node's object, which
   * managers set to request the report. If it lists containers that need a new address, this starts to reattach them.
   */
  report(requested: Holdings | undefined): HeldNetwork[] {
    if (!requested) return [];
    if (!this.#isReattaching) void this.#reattach(requested);
    return withTasks(this.#executor.heldNetworks?.() ?? [], this.#tasks());
  }

  async #reattach({ reattach }: Holdings): Promise<void> {
    this.#isReattaching = true;
    for (const request of reattach) {
      try {
        await this.#executor.reattach?.(request);
      } catch (error) {
        this.#log.warn("failed to give a container a new address; retrying", { container: request.containerId, error });
      }
    }
    this.#isReattaching = false;
  }
}
