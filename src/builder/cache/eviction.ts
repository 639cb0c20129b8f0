/** Selects the build cache records to evict. Pure. */
import { invalid } from "../../base/errors.ts";
import { parseDuration } from "../../base/time/duration.ts";
import type { CacheRecord, PruneOptions } from "../types.ts";

/** Docker's default limits for the cache's share of the disk. */
export const defaultEviction = (disk: number): PruneOptions => ({
  all: false,
  filters: new Map(),
  keepBytes: disk * 0.1,
  maxUsedBytes: disk * 0.6,
  minFreeBytes: disk * 0.2,
});

/** Returns the bytes that only this record uses. */
const own = ({ shared, size }: CacheRecord): number => (shared ? 0 : size);

/** Selects records in LRU order until the remaining size meets the limits. */
export function selectForEviction(
  records: readonly CacheRecord[],
  options: PruneOptions,
  { now, free }: { readonly now: number; readonly free: number },
): CacheRecord[] {
  const tests = [...options.filters].flatMap(([name, values]) => values.map((value) => testOf(name, value, now)));
  let left = records.reduce((sum, record) => sum + own(record), 0);
  const stays = bytesToKeep(left, free, options);
  return [...records]
    .sort((a, b) => a.lastUsedAt - b.lastUsedAt)
    .filter((record) => {
      if (record.inUse || !tests.every((test) => test(record))) return false;
      if (!options.all && record.shared) return false;
      if (stays !== undefined && left <= stays) return false;
      left -= own(record);
      return true;
    });
}

/** Returns undefined if no limit is set. */
function bytesToKeep(used: number, free: number, options: PruneOptions): number | undefined {
  const { keepBytes = 0, maxUsedBytes = 0, minFreeBytes = 0 } = options;
  if (keepBytes <= 0 && maxUsedBytes <= 0 && minFreeBytes <= 0) return undefined;
  const missing = Math.max(0, minFreeBytes - free);
  const most = maxUsedBytes > 0 ? maxUsedBytes : minFreeBytes > 0 ? used : 0;
  return Math.max(keepBytes, Math.min(most, used - missing));
}

function testOf(name: string, value: string, now: number): (record: CacheRecord) => boolean {
  const truth = value === "" || value === "1" || value.toLowerCase() === "true";
  switch (name) {
    case "until":
    case "unused-for": {
      const age = parseDuration(value);
      if (age === undefined) throw invalid(`invalid filter 'until=${value}'`);
      return ({ lastUsedAt }) => lastUsedAt <= now - age;
    }
    case "id":
      return ({ id }) => id.startsWith(value);
    case "parent":
    case "parents":
      return ({ parents }) => parents.some((parent) => parent.startsWith(value));
    case "type":
      return ({ kind }) => kind === value;
    case "description":
      return ({ description }) => description.includes(value);
    case "inuse":
      return ({ inUse }) => inUse === truth;
    case "shared":
      return ({ shared }) => shared === truth;
    case "private":
      return ({ shared }) => shared !== truth;
    // Records have no labels, but `docker system prune` passes its label filters to the build cache too.
    case "label":
      return () => false;
    case "label!":
      return () => true;
    default:
      throw invalid(`invalid filter '${name}'`);
  }
}
