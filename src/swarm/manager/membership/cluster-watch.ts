/** Store changes that every manager follows, leader or not: the set of managers, the root CA and autolock. */
import type { ObjectStore } from "../../store/store.ts";
import { hasWorkerRole } from "../common/auth.ts";

export interface Steps {
  /** Called when any node changes, since it may be a manager. */
  readonly managers: () => void;
  readonly removed: (nodeId: string) => void;
  readonly demoted: (nodeId: string) => void;
  /** Called when the root CA changes. */
  readonly root: () => void;
  readonly cluster: () => void;
}

const none = Buffer.of();

/** Returns a function that stops watching. */
export function watchCluster(store: ObjectStore, steps: Steps): () => void {
  return store.onCommit((changes) => {
    if (changes.some(({ kind }) => kind === "node")) steps.managers();
    for (const { action, kind, object, old } of changes) {
      if (kind === "node" && action === "remove") steps.removed(object.id);
      else if (kind === "node" && old && !hasWorkerRole(old) && hasWorkerRole(object)) steps.demoted(object.id);
    }
    for (const { kind, object, old } of changes) {
      if (kind !== "cluster") continue;
      if (Buffer.compare(object.rootCa?.caCert ?? none, old?.rootCa?.caCert ?? none) !== 0) steps.root();
      steps.cluster();
    }
  });
}
