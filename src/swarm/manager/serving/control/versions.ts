/**
 * Versions of a stack's secrets and configs. `docker stack deploy` sends new content as an update, and then looks the
 * name up again for its services. So the old object is renamed and a new one takes the name: the services get a new id,
 * which rolls out and back like any change of their spec.
 */
import type { Config, Secret } from "#proto/docker/swarmkit/objects_pb.js";
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import type { Logger } from "../../../../base/log.ts";
import { STACK_LABEL } from "../../../../base/policy/identity.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import type { Reader } from "../../../store/memory.ts";
import type { ObjectStore, StoreChange } from "../../../store/store.ts";
import type { ControlApi } from "../../../types.ts";
import { ReconcileLoop } from "../../common/loop.ts";
import { isOver, dependenciesOf } from "../../common/tasks.ts";
import { contentUses } from "./content-uses.ts";

export type VersionedKind = "secret" | "config";

const kinds = ["secret", "config"] as const;
/** Docker's limit for the names of secrets and configs. */
const MAX_NAME_LENGTH = 64;
/** A deployment needs time to update the services, and `stack rm` fails if an object that it has listed disappears. */
const GRACE_MS = 60_000;
/** An earlier version may be the only copy of its content. */
const RETENTION_DAYS = 30;
const RETENTION_MS = RETENTION_DAYS * 24 * 3_600_000;
/** Every manager has all configs in memory. Secrets have no such limit, because they cannot be restored from a checkout. */
const MAX_UNUSED_CONFIG_BYTES = 16 * 2 ** 20;
/**
 * Retention is measured by the wall clock, because it outlasts leaders. Timers do not follow that clock, so poll it.
 */
const POLL_INTERVAL_MS = 60_000;
const MAX_REMOVALS = 50;
const DEBOUNCE_MS = 1_000;

/** Whether an update comes from the stack that owns the object. */
export function isFromOwnStack({ spec, versionOf }: Secret | Config, labels: Record<string, string> = {}): boolean {
  const stack = spec?.annotations?.labels[STACK_LABEL];
  return versionOf === "" && Boolean(stack) && stack === labels[STACK_LABEL];
}

const versionNumber = ({ spec }: Secret | Config): number =>
  Number(/\d+$/.exec(spec?.annotations?.name ?? "")?.[0] ?? 0);

/** An unused name for an earlier version. It says nothing about the content, which may be secret. */
export function versionName(kind: VersionedKind, name: string, view: Reader): string {
  const numbers = view.all(kind).flatMap((object) => (object.versionOf === name ? versionNumber(object) : []));
  for (let number = Math.max(0, ...numbers) + 1; ; number++) {
    const suffix = `.v${number}`;
    const candidate = name.slice(0, MAX_NAME_LENGTH - suffix.length) + suffix;
    if (!view.byName(kind, candidate)) return candidate;
  }
}

/** Warnings for an update that gives a service another version of a secret or config. This function is pure. */
export function contentChanges(
  before: ServiceSpec | undefined,
  after: ServiceSpec | undefined,
  control: Pick<ControlApi, VersionedKind>,
): string[] {
  const nameOf = ({ spec }: Secret | Config) => spec?.annotations?.name ?? "";
  const familyOf = (object: Secret | Config) => object.versionOf || nameOf(object);
  return kinds.flatMap((kind) => {
    const had = dependenciesOf(before?.task)[`${kind}s`];
    const has = dependenciesOf(after?.task)[`${kind}s`];
    const only = (ids: string[], others: string[]) =>
      ids.filter((id) => !others.includes(id)).flatMap((id) => control[kind](id) ?? []);
    const added = new Map(only(has, had).map((object) => [familyOf(object), object]));
    const service = after?.annotations?.name;
    return only(had, has).flatMap((old) => {
      const family = familyOf(old);
      const next = added.get(family);
      if (!next) return [];
      return next.versionOf
        ? `service ${service} gets the earlier content of ${kind} ${family} that is kept as ${nameOf(next)}; ` +
            `${family} itself does not change`
        : `the content of ${kind} ${family} changed for service ${service}; ` +
            `its previous content is kept as ${nameOf(old)} for ${kind === "secret" ? "at least" : "up to"} ${RETENTION_DAYS} days`;
    });
  });
}

const versionsIn = (view: Reader) =>
  kinds.flatMap((kind) => view.all(kind).flatMap(({ id, versionOf }) => (versionOf === "" ? [] : { kind, id })));

/** The earlier versions that no service, release, rollback or unfinished task needs. This function is pure. */
function unusedVersions(view: Reader): { kind: VersionedKind; id: string }[] {
  const versions = versionsIn(view);
  if (versions.length === 0) return [];
  const used = contentUses(view);
  return versions.filter(({ id }) => !used.has(id));
}

/**
 * The IDs of the unused versions of configs that exceed the limit. Each is the oldest of the config whose versions take
 * the most, so that a large config that changes often displaces no other. This function is pure.
 */
function surplusVersions(unused: readonly Config[]): Set<string> {
  const sizeOf = ({ spec }: Config) => spec?.data.length ?? 0;
  const oldestFirst = unused.toSorted((first, second) => versionNumber(first) - versionNumber(second));
  const families = [...Map.groupBy(oldestFirst, ({ versionOf }) => versionOf).values()].map((versions) => ({
    versions,
    bytes: versions.reduce((sum, version) => sum + sizeOf(version), 0),
  }));
  const surplus = new Set<string>();
  for (let total = families.reduce((sum, { bytes }) => sum + bytes, 0); total > MAX_UNUSED_CONFIG_BYTES;) {
    const largest = families.reduce((most, family) => (family.bytes > most.bytes ? family : most));
    const oldest = largest.versions.shift();
    if (!oldest) break;
    surplus.add(oldest.id);
    largest.bytes -= sizeOf(oldest);
    total -= sizeOf(oldest);
  }
  return surplus;
}

/**
 * Removes earlier versions that have been unused for 30 days, or for a minute if the object itself was removed or they
 * exceed the limit.
 */
export class VersionCollector {
  readonly #store: ObjectStore;
  readonly #clock: Clock;
  readonly #loop: ReconcileLoop;
  readonly #stopWatching: () => void;
  #dueSince = new Map<string, number>();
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
    const plan = this.#plan(view);
    this.#dueSince = new Map(plan.due.map(({ id }) => [id, this.#dueSince.get(id) ?? now]));
    const ripe = new Set<string>();
    for (const [id, since] of this.#dueSince) {
      if (since + GRACE_MS <= now) ripe.add(id);
      else this.#loop.markIn(since + GRACE_MS - now);
    }
    if (plan.hasUnused) this.#loop.markIn(POLL_INTERVAL_MS);
    if (ripe.size + plan.updates.length === 0) return;
    await this.#store.update((tx) => {
      const { due, updates } = this.#plan(tx);
      // Update one version at a time, since it can fill a transaction. The commit causes another tick for the next one.
      for (const { kind, object } of updates.slice(0, 1)) tx.update(kind, object);
      for (const { kind, id } of due.filter(({ id }) => ripe.has(id)).slice(0, MAX_REMOVALS)) tx.remove(kind, id);
    });
  }

  #plan(view: Reader) {
    const now = this.#clock.now();
    const unused = new Set(unusedVersions(view).map(({ id }) => id));
    const surplus = surplusVersions(view.all("config").filter(({ id }) => unused.has(id)));
    const due: { kind: VersionedKind; id: string }[] = [];
    const updates: { kind: VersionedKind; object: Secret | Config }[] = [];
    for (const { kind, id } of versionsIn(view)) {
      const object = view.get(kind, id);
      if (!object) continue;
      const unusedSinceMs = unused.has(id) ? (object.unusedSinceMs ?? BigInt(Math.round(now))) : undefined;
      if (unusedSinceMs !== object.unusedSinceMs) updates.push({ kind, object: { ...object, unusedSinceMs } });
      else if (unusedSinceMs === undefined) continue;
      else if (Number(unusedSinceMs) + RETENTION_MS <= now || surplus.has(id) || !view.byName(kind, object.versionOf))
        due.push({ kind, id });
    }
    return { due, updates, hasUnused: unused.size > 0 };
  }
}
