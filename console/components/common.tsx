/** Small things that several pages show. */
import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import type { PortRow, ServiceRow } from "../../src/engine/watch/types.ts";
import { choose } from "../router.ts";
import { ago, number } from "../format.ts";

/** How long ago, with the time itself for who points at it. */
export function Ago({ at }: { readonly at: number }) {
  const [, tick] = useState(0);
  const age = Date.now() - at;
  useEffect(() => {
    const timer = setTimeout(() => tick((n) => n + 1), age < 60_000 ? 5_000 : 30_000);
    return () => clearTimeout(timer);
  });
  if (at <= 0) return null;
  return (
    <time
      dateTime={new Date(at).toISOString()}
      onPointerEnter={({ currentTarget }) => {
        currentTarget.title = new Date(at).toLocaleString();
      }}
    >
      {ago(age)}
    </time>
  );
}

/** A state and since when, on one line. `tone`: "bad", "warn" or none. */
export function State({ text, tone, at }: { readonly text: string; readonly tone: string; readonly at: number }) {
  return (
    <span class="tight">
      <span class={tone}>{text}</span>{" "}
      <span class="soft">
        <Ago at={at} />
      </span>
    </span>
  );
}

/** More tasks than this are a line of which a part is drawn. */
const STITCHES = 12;

/** How many of a service's tasks run, as a thread that has gaps. A job that is done lacks none. */
export function ReplicaBar({ service }: { readonly service: ServiceRow }) {
  const { completed, failures, mode, running, wanted } = service;
  if (mode.endsWith("job")) {
    return (
      <span class="tight">
        {running > 0 && `${running} running, `}
        {completed} done
      </span>
    );
  }
  const failing = running < wanted && failures > 0;
  const words = `${running} of ${wanted}`;
  if (wanted > STITCHES) {
    return (
      <span class="tight">
        <span class={`thread${running < wanted ? " short" : ""}`} aria-hidden="true">
          <Part share={running / wanted} />
        </span>
        {words}
      </span>
    );
  }
  return (
    <span class="tight">
      <span class="stitches" aria-hidden="true">
        {Array.from({ length: wanted }, (_, at) => (
          <i key={at} class={at < running ? "" : failing ? "failed" : "missing"} />
        ))}
      </span>
      {words}
    </span>
  );
}

/** Its width is set by script: the page's policy lets no markup bring styles of its own. */
function Part({ share }: { readonly share: number }) {
  return <i style={{ width: `${Math.round(100 * Math.min(1, share))}%` }} />;
}

export const isDegraded = ({ mode, running, wanted }: ServiceRow): boolean => !mode.endsWith("job") && running < wanted;

const secure = new Set([443, 8443, 9443]);

/** A published port: a link where a browser can speak to it. `host`: an address of the swarm that the browser reaches. */
export function Port({ port, host }: { readonly port: PortRow; readonly host: string }) {
  if (port.published === 0) return <span class="soft">:{port.target} gets a port</span>;
  if (port.protocol !== "tcp" || host === "") {
    return (
      <span>
        :{port.published}
        {port.protocol !== "tcp" && `/${port.protocol}`}
      </span>
    );
  }
  const plain = host.includes(":") ? `[${host}]` : host;
  const address = `${secure.has(port.published) ? "https" : "http"}://${plain}:${port.published}/`;
  return (
    <a href={address} target="_blank" rel="noopener noreferrer" title={`${address}, port ${port.target} of the tasks`}>
      :{port.published}
      <span aria-hidden="true"> ↗</span>
      <span class="unseen"> opens {address}</span>
    </a>
  );
}

/** The list's filter; it is part of the address. */
export function Filter({ value, example }: { readonly value: string; readonly example: string }) {
  return (
    <input
      class="filter"
      type="search"
      aria-label="Filter"
      placeholder={`Filter: ${example}`}
      title="Words, column:value, -not. Key: /"
      value={value}
      onInput={(event) => choose({ q: event.currentTarget.value })}
    />
  );
}

/** What to type for the same. */
export function Command({ text }: { readonly text: string }) {
  const [copied, set] = useState(false);
  return (
    <p class="command">
      <code>{text}</code>
      <button
        type="button"
        class="plain"
        onClick={() => {
          void navigator.clipboard.writeText(text).then(() => set(true));
          setTimeout(() => set(false), 2_000);
        }}
      >
        {copied ? "Copied" : "Copy"}
      </button>
    </p>
  );
}

/** Lists draw so many rows: a filter finds the others sooner than a scroll bar. Those that a window has room for come first. */
const ROWS = 100;
const FIRST = 60;

function Rows<T>({ rows, row }: { readonly rows: readonly T[]; readonly row: (one: T) => ComponentChildren }) {
  const [shown, set] = useState(FIRST);
  useEffect(() => set((now) => Math.max(now, ROWS)), []);
  const rest = rows.length - shown;
  return (
    <tbody>
      {rows.slice(0, shown).map(row)}
      {rest > 0 && (
        <tr>
          <td colSpan={99}>
            <button type="button" class="plain" onClick={() => set(shown + 1_000)}>
              {number(rest)} more
            </button>
          </td>
        </tr>
      )}
    </tbody>
  );
}

/** A native dialog, open as long as it is there. */
export function Dialog({
  label,
  className = "",
  close,
  children,
}: {
  readonly label: string;
  readonly className?: string;
  readonly close: () => void;
  readonly children: ComponentChildren;
}) {
  const ref = useRef<HTMLDialogElement>(null);
  // With the drawing, not after it: the next key is meant for it.
  useLayoutEffect(() => {
    const dialog = ref.current;
    dialog?.showModal();
    return () => dialog?.close();
  }, []);
  return (
    <dialog
      ref={ref}
      class={className}
      aria-label={label}
      onClose={close}
      onClick={(event) => event.target === ref.current && close()}
      onKeyDown={(event) => event.stopPropagation()}
    >
      {children}
    </dialog>
  );
}

/** A list with its heads. `last`: the name of a last column that only shows buttons, for who hears the page. */
export function Table<T>({
  heads,
  last,
  ...body
}: {
  readonly heads: readonly string[];
  readonly last?: string;
  readonly rows: readonly T[];
  readonly row: (one: T) => ComponentChildren;
}) {
  return (
    <div class="scroll">
      <table class="fold">
        <thead>
          <tr>
            {heads.map((head) => (
              <th key={head}>{head}</th>
            ))}
            {last && (
              <th>
                <span class="unseen">{last}</span>
              </th>
            )}
          </tr>
        </thead>
        <Rows {...body} />
      </table>
    </div>
  );
}

/** What went wrong, said at once to who hears the page. */
export function Failure({ text }: { readonly text: string | undefined }) {
  if (!text) return null;
  return (
    <p class="bad" role="alert">
      {text}
    </p>
  );
}
