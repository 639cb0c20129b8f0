/** Removes one-offs (see `specs/one-off.ts`), so that a client that has died leaves nothing behind. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { labelValue } from "../../../../base/labels/values.ts";
import type { Logger } from "../../../../base/log.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import { isOneOff, oneOffOrigin } from "../../../specs/one-off.ts";
import { nameOf } from "../../../status/names.ts";
import type { ObjectStore } from "../../../store/store.ts";
import type { Transaction } from "../../../store/transaction.ts";
import { ReconcileLoop } from "../../common/loop.ts";
import { isDesiredRunning, isOnNode } from "../../common/tasks.ts";

const DEBOUNCE_MS = 500;

/** A service's one-offs go with it. They would keep `stack rm` from removing its networks and secrets. */
export function removeOneOffsOf(tx: Transaction, service: Service): void {
  for (const { id, spec } of tx.all("service")) {
    if (isOneOff(spec?.annotations) && oneOffOrigin(spec?.annotations) === nameOf(service)) tx.remove("service", id);
  }
}

/** Removes each one-off that has had no task on a node for its `skein.run.keep`. A new leader begins that time again. */
export function collectOneOffs(store: ObjectStore, clock: Clock, log: Logger): { close(): void } {
  let idleSince = new Map<string, number>();
  const work = async () => {
    const now = clock.steady();
    const isIdle = ({ id, spec }: Service) =>
      isOneOff(spec?.annotations) &&
      !store.view.tasksOfService(id).some((task) => isOnNode(task) && isDesiredRunning(task));
    const idle = store.view.all("service").filter(isIdle);
    idleSince = new Map(idle.map(({ id }) => [id, idleSince.get(id) ?? now]));
    const expired = idle.filter(({ id, spec }) => {
      const leftMs = (idleSince.get(id) ?? now) + labelValue(spec?.annotations?.labels, "skein.run.keep") - now;
      if (leftMs > 0) loop.markIn(leftMs);
      return leftMs <= 0;
    });
    await store.batch(expired, (tx, { id }) => {
      if (tx.get("service", id)) tx.remove("service", id);
    });
  };
  const loop = new ReconcileLoop({ name: "one-off collector", clock, log, debounceMs: DEBOUNCE_MS, work });
  const stopWatching = store.onCommit((changes) => {
    for (const { kind, object } of changes) {
      if (
        isOneOff(
          kind === "task" ? object.serviceAnnotations : kind === "service" ? object.spec?.annotations : undefined,
        )
      )
        loop.mark();
    }
  });
  if (store.view.all("service").some(({ spec }) => isOneOff(spec?.annotations))) loop.mark();
  return {
    close() {
      stopWatching();
      loop.close();
    },
  };
}
