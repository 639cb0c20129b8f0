/**
 * This manager's record of `--force-new-cluster`, in `etcd/forced.json`: whether it is unfinished, and which managers
 * it removed that may still run.
 */
import { join } from "node:path";
import * as z from "zod";
import { IssuanceStatus_State, NodeRole } from "#proto/docker/swarmkit/types_pb.js";
import { writeFileAtomic, readText } from "../../../../base/storage/file.ts";
import type { Reader } from "../../../store/memory.ts";
import { summarizeState } from "./summary.ts";
import type { StateSummary } from "./verdict.ts";
import { parseJsonIfValid } from "../../../../base/collections/object.ts";

const schema = z.looseObject({
  pending: z.boolean(),
  removed: z.array(
    z.looseObject({ nodeId: z.string(), addr: z.string(), revision: z.string().regex(/^\d+$/), digest: z.string() }),
  ),
});
type Stored = z.infer<typeof schema>;

/**
 * A damaged file counts as empty, so that the manager still starts. The removed managers then warn but do not step
 * down.
 */
function read(path: string): Stored {
  return schema.safeParse(parseJsonIfValid(readText(path))).data ?? { pending: false, removed: [] };
}

export class ForkRecord {
  readonly #path: string;
  #stored: Stored;

  constructor(stateDir: string) {
    this.#path = join(stateDir, "etcd", "forced.json");
    this.#stored = read(this.#path);
  }

  /**
   * Whether a `--force-new-cluster` is unfinished: from before etcd drops the other members until the store has demoted
   * them. After a restart in between, the procedure is repeated.
   */
  get isPending(): boolean {
    return this.#stored.pending;
  }

  setPending(pending: boolean): void {
    if (pending !== this.isPending) this.#save({ ...this.#stored, pending });
  }

  get removed(): readonly { readonly nodeId: string; readonly addr: string }[] {
    return this.#stored.removed;
  }

  /** The summary of the store when `--force-new-cluster` removed that node; undefined if it did not. */
  forkOf(nodeId: string): StateSummary | undefined {
    const entry = this.#stored.removed.find((other) => other.nodeId === nodeId);
    return entry && { revision: BigInt(entry.revision), digest: entry.digest };
  }

  /** Records the other managers. Must precede the new cluster's first write. */
  record(store: { readonly revision: bigint; readonly view: Reader }, self: string): void {
    const { digest, revision } = summarizeState(store);
    const added = store.view.all("node").flatMap(({ id, managerStatus }) => {
      if (id === self || !managerStatus || this.forkOf(id)) return [];
      return { nodeId: id, addr: managerStatus.addr, revision: String(revision), digest };
    });
    if (added.length > 0) this.#save({ ...this.#stored, removed: [...this.#stored.removed, ...added] });
  }

  /** Forgets the nodes that have come back, as workers or as new members. */
  prune(view: Reader): void {
    const removed = this.#stored.removed.filter(({ nodeId }) => {
      const { certificate, managerStatus } = view.get("node", nodeId) ?? {};
      const isIssued = certificate?.status?.state === IssuanceStatus_State.ISSUED;
      return !managerStatus && !(isIssued && certificate.role === NodeRole.WORKER);
    });
    if (removed.length < this.#stored.removed.length) this.#save({ ...this.#stored, removed });
  }

  #save(stored: Stored): void {
    writeFileAtomic(this.#path, `${JSON.stringify(stored)}\n`);
    this.#stored = stored;
  }
}
