/** Shows that the page still waits for its first data, so that an empty page is not taken for an empty list. */
import { useLayoutEffect, useState } from "preact/hooks";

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
