/**
 * Versions of a stack's secrets and configs. `docker stack deploy` sends new content as an update, and then looks the
 * name up again for its services. So the old object is renamed and a new one takes the name: the services get a new id,
 * which rolls out and back like any change of their spec.
 */
import type { Config, Secret } from "#proto/docker/swarmkit/objects_pb.js";
import type { Clock } from "../../../base/time/clock.ts";
import type { Logger } from "../../../base/log.ts";
import type { Reader } from "../../store/memory.ts";
import type { ObjectStore, StoreChange } from "../../store/store.ts";
import { dependenciesOf } from "../dispatcher/assignments.ts";
import { ReconcileLoop } from "../loop.ts";
import { isOver } from "../tasks.ts";
import { STACK_LABEL } from "../../../base/policy/identity.ts";

export type VersionedKind = "secret" | "config";

const kinds = ["secret", "config"] as const;
/** Docker's limit for the names of secrets and configs. */
const MAX_NAME_LENGTH = 64;
/** A deployment needs time to update the services, and `stack rm` fails if an object that it has listed disappears. */
const UNUSED_MS = 60_000;
const DEBOUNCE_MS = 1_000;

/** Whether an update comes from the stack that owns the object. */
export function isFromOwnStack({ spec, versionOf }: Secret | Config, labels: Record<string, string> = {}): boolean {
  const stack = spec?.annotations?.labels[STACK_LABEL];
  return versionOf === "" && Boolean(stack) && stack === labels[STACK_LABEL];
}

/** An unused name for an earlier version. It says nothing about the content, which may be secret. */
export function versionName(kind: VersionedKind, name: string, view: Reader): string {
  const numbers = view
    .all(kind)
    .flatMap(({ spec, versionOf }) =>
      versionOf === name ? Number(/\d+$/.exec(spec?.annotations?.name ?? "")?.[0] ?? 0) : [],
    );
  for (let number = Math.max(0, ...numbers) + 1; ; number++) {
    const suffix = `.v${number}`;
    const candidate = name.slice(0, MAX_NAME_LENGTH - suffix.length) + suffix;
    if (!view.byName(kind, candidate)) return candidate;
  }
}

const versionsIn = (view: Reader) =>
  kinds.flatMap((kind) => view.all(kind).flatMap(({ id, versionOf }) => (versionOf === "" ? [] : { kind, id })));

/** The earlier versions that no service, rollback or unfinished task needs. Pure. */
function unusedVersions(view: Reader): { kind: VersionedKind; id: string }[] {
  const versions = versionsIn(view);
  if (versions.length === 0) return [];
  const specs = new Set([
    ...view.all("service").flatMap(({ spec, previousSpec }) => [spec?.task, previousSpec?.task]),
    ...view.all("task").flatMap((task) => (isOver(task) ? [] : [task.spec])),
  ]);
  const used = new Set([...specs].map(dependenciesOf).flatMap(({ secrets, configs }) => [...secrets, ...configs]));
  return versions.filter(({ id }) => !used.has(id));
}

/** Removes earlier versions once they have been unused for a minute. */
export class VersionCollector {
  readonly #store: ObjectStore;
  readonly #clock: Clock;
  readonly #loop: ReconcileLoop;
  readonly #stopWatching: () => void;
  #unusedSince = new Map<string, number>();
  #hasVersions = true;

  constructor(store: ObjectStore, clock: Clock, log: Logger) {
    this.#store = store;
    this.#clock = clock;
    const work = () => this.#tick();
    this.#loop = new ReconcileLoop({ name: "version collector", clock, log, debounceMs: DEBOUNCE_MS, work });
    this.#stopWatching = store.onCommit((changes) => {
      if (changes.some((change) => this.#matters(change))) this.#loop.mark();
    });
    this.#loop.mark();
  }

  close(): void {
    this.#stopWatching();
    this.#loop.close();
  }

  #matters(change: StoreChange): boolean {
    if (change.kind === "secret" || change.kind === "config") return true;
    if (change.kind === "task") return this.#hasVersions && (change.action === "remove" || isOver(change.object));
    return this.#hasVersions && change.kind === "service";
  }

  async #tick(): Promise<void> {
    const now = this.#clock.steady();
    const { view } = this.#store;
    this.#hasVersions = versionsIn(view).length > 0;
    this.#unusedSince = new Map(unusedVersions(view).map(({ id }) => [id, this.#unusedSince.get(id) ?? now]));
    const due = new Set<string>();
    for (const [id, since] of this.#unusedSince) {
      if (since + UNUSED_MS <= now) due.add(id);
      else this.#loop.markIn(since + UNUSED_MS - now);
    }
    if (due.size === 0) return;
    await this.#store.update((tx) => {
      for (const { kind, id } of unusedVersions(tx)) if (due.has(id)) tx.remove(kind, id);
    });
  }
}
