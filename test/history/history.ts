/**
 * A history of client operations on the swarm's store, and the consistency checks on it. Pure.
 *
 * Each key is an append-only list, changed by compare-and-swap on the object's version. Every item is unique, so the final list
 * gives the order in which the store applied the appends (the list-append workload of Jepsen's Elle). Creating and removing
 * objects covers the other write paths.
 */

/** `refused` promises that the write was not applied and never will be. */
export type Outcome = "ok" | "refused" | "unknown";

/** Times are milliseconds since the run began. */
export interface Call {
  readonly host: string;
  readonly start: number;
  readonly end: number;
}

export interface Write extends Call {
  readonly outcome: Outcome;
  readonly message: string;
}

export interface Append extends Write {
  readonly key: string;
  readonly item: string;
}

export interface ListRead extends Call {
  readonly key: string;
  readonly items: readonly string[];
}

/** A secret, config or network. Several clients may try to create the same name. */
export interface Lifetime {
  readonly kind: string;
  readonly name: string;
  readonly creates: Write[];
  remove?: Write;
}

export interface Listing extends Call {
  readonly kind: string;
  readonly names: readonly string[];
}

export interface History {
  readonly appends: Append[];
  readonly reads: ListRead[];
  readonly objects: Lifetime[];
  readonly listings: Listing[];
}

/** What the store holds after all faults are healed. */
export interface FinalState {
  readonly lists: ReadonlyMap<string, readonly string[]>;
  readonly names: readonly string[];
}

/** One line per violation. */
export interface Violations {
  /** An acknowledged write is missing. */
  readonly lost: string[];
  /** A refused write was applied. */
  readonly refusedButApplied: string[];
  /** A read is not a prefix of the final list. */
  readonly forked: string[];
  /** A read misses what was acknowledged, or read, before it began. */
  readonly stale: string[];
  /** A write was applied twice, or a name was given twice. */
  readonly duplicated: string[];
}

const during = ({ host, start, end }: Call) => `on ${host} from ${start} to ${end} ms`;
const describe = (what: string, write: Write) => `${what} ${during(write)}: ${write.outcome} ${write.message}`;
const repeated = (values: readonly string[]) =>
  [...Map.groupBy(values, (value) => value)].flatMap(([value, all]) => (all.length > 1 ? [value] : []));

function checkWrite(what: string, write: Write, isApplied: boolean, found: Violations): void {
  if (write.outcome === "ok" && !isApplied) found.lost.push(describe(what, write));
  if (write.outcome === "refused" && isApplied) found.refusedButApplied.push(describe(what, write));
}

function checkList(key: string, final: readonly string[], history: History, found: Violations): void {
  const appends = history.appends.filter((append) => append.key === key);
  const reads = history.reads.filter((read) => read.key === key);
  for (const item of repeated(final)) found.duplicated.push(`${key} has ${item} twice`);
  const lengthWith = new Map(final.map((item, index) => [item, index + 1]));
  for (const append of appends)
    checkWrite(`append ${append.item} to ${key}`, append, lengthWith.has(append.item), found);

  // From its end on, each of these calls is a lower bound for the length of the list.
  const bounds = [
    ...appends.flatMap((call) => (call.outcome === "ok" ? [{ call, length: lengthWith.get(call.item) ?? 0 }] : [])),
    ...reads.map((call) => ({ call, length: call.items.length })),
  ];
  for (const read of reads) {
    if (read.items.some((item, index) => item !== final[index])) found.forked.push(`read of ${key} ${during(read)}`);
    const missed = bounds.find(({ call, length }) => call.end < read.start && length > read.items.length);
    if (missed) {
      const earlier = `${missed.length} ${during(missed.call)}`;
      found.stale.push(`read of ${key} ${during(read)} has ${read.items.length} items, after ${earlier}`);
    }
  }
}

function checkObject(
  { kind, name, creates, remove }: Lifetime,
  final: FinalState,
  history: History,
  found: Violations,
) {
  const exists = final.names.includes(name);
  const acknowledged = creates.filter(({ outcome }) => outcome === "ok");
  const [created] = acknowledged;
  if (acknowledged.length > 1) found.duplicated.push(`${name} was created ${acknowledged.map(during).join(" and ")}`);
  if (remove) checkWrite(`remove ${name}`, remove, !exists, found);
  else if (created) checkWrite(`create ${name}`, created, exists, found);
  else if (creates.every(({ outcome }) => outcome === "refused")) {
    for (const create of creates) checkWrite(`create ${name}`, create, exists, found);
  }
  for (const listing of history.listings.filter((one) => one.kind === kind)) {
    const isAfterCreate = created && created.end < listing.start && (!remove || listing.end < remove.start);
    const isAfterRemove = remove?.outcome === "ok" && remove.end < listing.start;
    if (listing.names.includes(name) ? isAfterRemove : isAfterCreate) {
      found.stale.push(`the listing ${during(listing)} ${isAfterRemove ? "still has" : "lacks"} ${name}`);
    }
  }
}

export function checkHistory(history: History, final: FinalState): Violations {
  const found: Violations = { lost: [], refusedButApplied: [], forked: [], stale: [], duplicated: [] };
  for (const [key, items] of final.lists) checkList(key, items, history, found);
  for (const object of history.objects) checkObject(object, final, history, found);
  for (const name of repeated(final.names)) found.duplicated.push(`two objects are named ${name}`);
  return found;
}

/** `log` has one line per write to a volume, naming the task. A task that writes again after another one has overlapped with it. */
export function overlappingWriters(log: string): string[] {
  const turns = log.split("\n").filter((line, index, lines) => line !== "" && line !== lines[index - 1]);
  return repeated(turns);
}
