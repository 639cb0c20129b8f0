/** Small components shared by several pages. */
import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import type { JobRunView, PortRow, ServiceRow } from "../../src/diagnostics/rows/types.ts";
import { ago, number, splitReason } from "../format.ts";
import { choose, serviceAt } from "../router.ts";

/** Shows a relative time, with the absolute time as a tooltip. */
export function Ago({ at }: { readonly at: number }) {
  const [, tick] = useState(0);
  const age = Date.now() - at;
  useEffect(() => {
    const timer = setTimeout(() => tick((n) => n + 1), age < 120_000 ? 5_000 : 30_000);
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

/** Shows a state and its age on one line. `tone` is "bad", "warn" or "". */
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

/** Above this number of replicas, a continuous bar replaces the individual segments. */
const MAX_SEGMENTS = 12;

export function runTone(run: JobRunView | undefined): string {
  if (run?.state === "stopped") return "warn";
  return run && ["failed", "retrying", "unschedulable"].includes(run.state) ? "bad" : "";
}

/** Shows running and desired replicas as a segmented bar. For a job it shows the latest run. */
export function ReplicaBar({ service }: { readonly service: ServiceRow }) {
  const { completed, failures, job, mode, running, wanted } = service;
  if (job) {
    const run = job.active ?? job.last;
    return run ? (
      <State text={run.state} tone={runTone(run)} at={run.endedAt ?? run.startedAt} />
    ) : (
      <span>never run</span>
    );
  }
  if (mode.endsWith("job") || (completed > 0 && running + completed >= wanted)) {
    return (
      <span class="tight">
        {running > 0 && `${running} running, `}
        {completed} finished
      </span>
    );
  }
  const failing = running < wanted && failures > 0;
  const words = `${running} of ${wanted}`;
  if (wanted > MAX_SEGMENTS) {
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

/** Sets the width through the CSSOM, because the CSP forbids inline style attributes. */
function Part({ share }: { readonly share: number }) {
  return <i style={{ width: `${Math.round(100 * Math.min(1, share))}%` }} />;
}

const hasFailedRelease = ({ verdict }: ServiceRow): boolean => verdict.state === "failed";

export function isDegraded(service: ServiceRow): boolean {
  const { job, mode, running, completed, wanted } = service;
  if (mode.endsWith("job")) return [job?.active, job?.last].some((run) => runTone(run) === "bad");
  return running + completed < wanted || hasFailedRelease(service);
}

/** Why a service lacks tasks, or else what is wrong with its latest deploy. */
export function serviceTrouble({ why = "", verdict, job }: Partial<ServiceRow>): string {
  if (why || job || !verdict) return why;
  const needsAttention = verdict.state === "failed" || ["blocked", "rolling-back"].includes(verdict.cause);
  return needsAttention ? [verdict.summary, verdict.reason].filter(Boolean).join(": ") : "";
}

const secure = new Set([443, 8443, 9443]);

/** Shows a published port, as a link if it is TCP. `host` is an address of the swarm that the browser can reach. */
export function Port({ port, host }: { readonly port: PortRow; readonly host: string }) {
  if (port.published === 0) return <span class="soft">:{port.target} (port pending)</span>;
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

/** The filter input of a list. Its value is stored in the URL. */
export function Filter({ value, example }: { readonly value: string; readonly example: string }) {
  return (
    <input
      class="filter"
      type="search"
      aria-label="Filter"
      placeholder={`Filter: ${example}`}
      title="Text, column:value or -exclude. Shortcut: /"
      value={value}
      onInput={(event) => choose({ q: event.currentTarget.value })}
    />
  );
}

/** Shows the equivalent CLI command, with a copy button. */
export function Command({ text }: { readonly text: string }) {
  const [label, setLabel] = useState("Copy");
  return (
    <p class="command">
      <code>{text}</code>
      <button
        type="button"
        class="plain"
        onClick={() => {
          void navigator.clipboard.writeText(text).then(
            () => setLabel("Copied"),
            () => setLabel("The browser refused to copy"),
          );
          setTimeout(() => setLabel("Copy"), 2_000);
        }}
      >
        {label}
      </button>
    </p>
  );
}

/**
 * A list initially shows `ROWS` rows, since filtering is faster than scrolling. The first render has only `FIRST`,
 * which fill a window.
 */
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

/** The dialog element is also the target of events on its own padding and scroll bar, and receives those of a nested dialog. */
function isOnBackdrop({ target, currentTarget, clientX: x, clientY: y }: MouseEvent): boolean {
  if (!(target instanceof HTMLDialogElement) || target !== currentTarget) return false;
  const { left, right, top, bottom } = target.getBoundingClientRect();
  return x < left || x > right || y < top || y > bottom;
}

/** A native modal dialog that is open while it is mounted. Escape and a click outside ask before they discard input. */
export function Dialog({
  label,
  className = "",
  hasEdits,
  close,
  children,
}: {
  readonly label: string;
  readonly className?: string;
  /** Whether closing would lose the user's work. By default it would once a field has changed. */
  readonly hasEdits?: boolean | undefined;
  readonly close: () => void;
  readonly children: ComponentChildren;
}) {
  const ref = useRef<HTMLDialogElement>(null);
  // The close event of a dialog that another one has replaced must not close its successor.
  const isMounted = useRef(true);
  // Open it synchronously with the render, so that it receives the next key press.
  useLayoutEffect(() => {
    const dialog = ref.current;
    dialog?.showModal();
    return () => {
      isMounted.current = false;
      dialog?.close();
    };
  }, []);
  const hasInput = useRef(false);
  const noteInput = () => {
    hasInput.current = true;
  };
  // A selection that is dragged out of the dialog ends with a click on the backdrop too.
  const beganOnBackdrop = useRef(false);
  const dismiss = () => {
    if (!(hasEdits ?? hasInput.current) || confirm("Discard your changes?")) close();
    else if (!ref.current?.open) ref.current?.showModal();
  };
  return (
    <dialog
      ref={ref}
      class={className}
      aria-label={label}
      onInput={noteInput}
      onDrop={noteInput}
      onCancel={(event) => {
        // A repeated Escape is not cancelable and closes the element. Nor is the event of a file picker.
        if (!event.cancelable) return;
        event.preventDefault();
        dismiss();
      }}
      onClose={() => isMounted.current && dismiss()}
      onPointerDown={(event) => {
        beganOnBackdrop.current = isOnBackdrop(event);
      }}
      onClick={(event) => beganOnBackdrop.current && isOnBackdrop(event) && dismiss()}
      onKeyDown={(event) => event.stopPropagation()}
    >
      {children}
    </dialog>
  );
}

/** A table with column headers. `last` is the screen reader label of a final column that contains only buttons. */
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

/** Shows an error, which screen readers announce immediately. */
export function Failure({ text }: { readonly text: string | undefined }) {
  if (!text) return null;
  return (
    <p class="bad" role="alert">
      {text}
    </p>
  );
}

/** Shows the reason of a failure, with the log lines that it quotes on lines of their own. */
export function Reason({ text }: { readonly text: string }) {
  const { message, lines } = splitReason(text);
  return (
    <>
      {message}
      {lines.length > 0 && <samp>{lines.join("\n")}</samp>}
    </>
  );
}

/** Links to services, separated by commas. */
export function ServiceLinks({ names }: { readonly names: readonly string[] }) {
  return (
    <>
      {names.map((name, at) => (
        <span key={name}>
          {at > 0 && ", "}
          <a class="text" href={serviceAt(name)}>
            {name}
          </a>
        </span>
      ))}
    </>
  );
}
