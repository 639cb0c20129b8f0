/** The I/O of split-brain detection: confirming the quorum, exchanging reports and stepping down. */
import { SplitBrain } from "#proto/skein/swarm/nodes_pb.js";
import { responsiveLimit } from "../../../base/time/responsive-time.ts";
import type { DataKeys } from "../../store/data-keys.ts";
import type { Leadership } from "../membership/leadership/leadership.ts";
import type { ManagerState } from "./manager-state.ts";
import { SplitDetector } from "../membership/split-brain/detector.ts";
import type { ForkRecord } from "../membership/split-brain/fork-record.ts";
import { steppedDown } from "../membership/split-brain/messages.ts";
import { recordStepDown } from "../membership/split-brain/superseded.ts";
import { readStoreCopy } from "../membership/store/store-copy.ts";
import type { Manager, ManagerOptions } from "../types.ts";
import type { ManagerPeers } from "./peers.ts";
import type { StoreReplica } from "./replica.ts";
import type { ManagerTransport } from "./transport.ts";

/** The timeout for confirming a quorum. A manager that is asked for its report does that first. */
const CONFIRM_MS = 2_000;

type Options = Pick<ManagerOptions, "stateDir" | "clock" | "log">;

interface Dependencies {
  readonly manager: Pick<Manager, "serves" | "control">;
  readonly state: Pick<ManagerState, "successor" | "stepDown">;
  readonly transport: Pick<ManagerTransport, "credentials" | "connect">;
  readonly replica: Pick<StoreReplica, "opened">;
  readonly peers: Pick<ManagerPeers, "others">;
  readonly forks: Pick<ForkRecord, "isPending" | "forkOf" | "removed">;
  readonly dataKeys: Pick<DataKeys, "list">;
  readonly leadership: Pick<Leadership, "end">;
  readonly closing: AbortSignal;
}

export function detectSplits(options: Options, dependencies: Dependencies): SplitDetector {
  const { clock, log, stateDir } = options;
  const { closing, dataKeys, forks, leadership, manager, peers, replica, state, transport } = dependencies;
  return new SplitDetector({
    forks,
    clock,
    log,
    members: () => (forks.isPending || state.successor ? [] : peers.others()),
    store: () => replica.opened?.store,
    readCopy: () => readStoreCopy({ ...transport.credentials, dataKeys: dataKeys.list }, options),
    hasLeader: () => manager.serves(),
    confirmQuorum: async () => {
      if (!manager.serves() || forks.isPending) return false;
      using limit = responsiveLimit(clock, CONFIRM_MS);
      return await manager.control.catchUp(AbortSignal.any([limit.signal, closing])).then(
        () => true,
        () => false,
      );
    },
    exchange: async ({ addr, nodeId }, report) => {
      using limit = responsiveLimit(clock, 2 * CONFIRM_MS);
      const signal = AbortSignal.any([limit.signal, closing]);
      const channel = transport.connect(addr, nodeId);
      return await channel
        .client(SplitBrain)
        .compare(report, { signal })
        .finally(() => channel.close());
    },
    stepDown: (successor) => {
      recordStepDown(stateDir, successor);
      log.warn(`this manager no longer serves: ${steppedDown(successor)}`);
      leadership.end();
      state.stepDown(successor);
    },
  });
}
