/** The engine's warnings about changes that were applied. They stay, also on other pages, until they are dismissed. */
import { useLayoutEffect, useState } from "preact/hooks";
import { onDropData } from "./subscriptions.ts";

interface Notice {
  readonly title: string;
  readonly warnings: readonly string[];
}

let notices: readonly Notice[] = [];
let redraw = (_notices: readonly Notice[]) => {};

function setNotices(next: readonly Notice[]): void {
  notices = next;
  redraw(notices);
}
onDropData(() => setNotices([]));

/** Leaves out the warnings that the change's preview has shown. */
export function showWarnings(title: string, all: readonly string[] = [], previewed: readonly string[] = []): void {
  const warnings = [...new Set(all).difference(new Set(previewed))];
  if (warnings.length > 0) setNotices([...notices, { title, warnings }]);
}

export function Notices() {
  const [shown, setShown] = useState(notices);
  useLayoutEffect(() => {
    redraw = setShown;
  }, []);
  if (shown.length === 0) return null;
  return (
    <div class="notices" role="alert">
      {shown.map(({ title, warnings }, at) => (
        <section key={at}>
          <b>{title}</b>
          {warnings.map((warning) => (
            <p key={warning}>Warning: {warning}</p>
          ))}
        </section>
      ))}
      <button type="button" onClick={() => setNotices([])}>
        Dismiss
      </button>
    </div>
  );
}
