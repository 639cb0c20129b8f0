/** The messages that users see when a swarm has split in two, and when a manager has stepped down because of that. */
import { LEAVING_DELETES } from "../../../node/messages.ts";
import type { Successor } from "./superseded.ts";
import type { SplitWarning } from "./verdict.ts";

const causes: Record<SplitWarning, string> = {
  forcedOutRuns: "was removed here by --force-new-cluster, but still runs as a manager of the earlier swarm",
  unrelated: "leads or follows a quorum that does not include this manager, as after the restore of an old backup",
  otherAddress: "was recreated with --force-new-cluster at another address, or a copy of it was",
  unreadable:
    "ran --force-new-cluster, and this manager failed to check its own store for changes that the other lacks",
  diverged: "ran --force-new-cluster, and lacks changes that were made here",
};

export const splitWarning = (cause: SplitWarning, name: string, addr: string): string =>
  `the swarm has split in two: manager ${name} (${addr}) ${causes[cause]}. Changes on one side do not reach the other. ` +
  'Choose the side to keep and repeat the missing changes there. On each manager of the other side, run "skein swarm backup --online FILE", ' +
  `then "docker swarm leave --force", and join it again. ${LEAVING_DELETES}`;

export const steppedDown = ({ addr, nodeId }: Successor): string =>
  `it has stepped down, because manager ${nodeId} (${addr}) recreated the swarm with --force-new-cluster. ` +
  "This node becomes a worker there, unless it was removed, and then keeps its data in swarm/superseded-TIME in the data root";
