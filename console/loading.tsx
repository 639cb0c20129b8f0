/** Shows that the page waits for its first data, or has old data, so that neither is taken for the present state. */
import { useLayoutEffect, useState } from "preact/hooks";
import { clock } from "./format.ts";

let waiting = 0;
let show = (_isLoading: boolean) => {};

export function useLoading(isLoading: boolean): void {
  useLayoutEffect(() => {
    if (!isLoading) return;
    show(++waiting > 0);
    return () => show(--waiting > 0);
  }, [isLoading]);
}

export function Loading() {
  const [isLoading, setLoading] = useState(false);
  useLayoutEffect(() => {
    show = setLoading;
    setLoading(waiting > 0);
  }, []);
  return isLoading ? (
    <div class="loading" role="progressbar" aria-label="Loading">
      Loading …
    </div>
  ) : null;
}

interface StaleData {
  readonly at: number;
  readonly why: string;
}

const stale = new Set<StaleData>();
let showStale = (_oldest: StaleData | undefined) => {};
const oldestStale = () => [...stale].sort((a, b) => a.at - b.at)[0];

/** Reports why a value from the time `at` could not be refreshed, or for 0, loaded. Without `why` it reports nothing. */
export function useStaleNotice(at: number, why: string): void {
  useLayoutEffect(() => {
    if (why === "") return;
    const data = { at, why };
    stale.add(data);
    showStale(oldestStale());
    return () => {
      stale.delete(data);
      showStale(oldestStale());
    };
  }, [at, why]);
}

export function StaleNotice() {
  const [oldest, setOldest] = useState(oldestStale);
  useLayoutEffect(() => {
    showStale = setOldest;
  }, []);
  return oldest ? (
    <p class="warn" role="status">
      Part of this page{" "}
      {oldest.at === 0 ? "could not be loaded" : `is from ${clock(oldest.at)}, and could not be refreshed`}:{" "}
      {oldest.why}
    </p>
  ) : null;
}
