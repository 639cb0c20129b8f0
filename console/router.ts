/**
 * Client-side routing. All view state is in the URL, so it can be shared, restored from history and opened in another
 * tab.
 */
import { useLayoutEffect, useState } from "preact/hooks";

export interface PageLocation {
  /** The path segments: "/services/web" becomes ["services", "web"]. */
  readonly path: readonly string[];
  readonly query: URLSearchParams;
}

/** A segment with an invalid escape, such as "100%", stays as it is. */
function decode(segment: string): string {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

const read = (): PageLocation => ({
  path: location.pathname.split("/").filter(Boolean).map(decode),
  query: new URLSearchParams(location.search),
});

const listeners = new Set<() => void>();
const moved = () => {
  for (const listener of listeners) listener();
};
addEventListener("popstate", moved);

export function navigate(address: string): void {
  history.pushState(null, "", address);
  scrollTo(0, 0);
  moved();
}

/** Updates the query string without adding a history entry, so typing a filter does not fill the history. */
export function choose(changes: Readonly<Record<string, string>> | URLSearchParams): void {
  const isWhole = changes instanceof URLSearchParams;
  const query = isWhole ? changes : new URLSearchParams(location.search);
  for (const [name, value] of isWhole ? [] : Object.entries(changes)) {
    if (value === "") query.delete(name);
    else query.set(name, value);
  }
  const text = query.toString();
  history.replaceState(null, "", location.pathname + (text && `?${text}`));
  moved();
}

/** Handles internal links without a page load. Links with a target and modified clicks keep their default behaviour. */
document.addEventListener("click", (event) => {
  const link = event.target instanceof Element ? event.target.closest("a") : null;
  if (!link || link.target || link.origin !== location.origin || link.hash) return;
  if (event.defaultPrevented || event.button !== 0 || event.metaKey || event.ctrlKey || event.shiftKey) return;
  event.preventDefault();
  navigate(link.pathname + link.search);
});

export function useLocation(): PageLocation {
  const [place, set] = useState(read);
  useLayoutEffect(() => {
    const listener = () => set(read());
    listeners.add(listener);
    return () => void listeners.delete(listener);
  }, []);
  return place;
}

export const serviceAt = (name: string) => `/services/${encodeURIComponent(name)}`;
export const stackAt = (name: string) => `/stacks/${encodeURIComponent(name)}`;
export const networkAt = (name: string) => `/networks/${encodeURIComponent(name)}`;
/** Takes the ID, because a host that has joined again shares its name with its former node. */
export const nodeAt = (id: string) => `/nodes/${encodeURIComponent(id)}`;
