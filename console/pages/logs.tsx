/**
 * The Logs page: merges the logs of selected services and nodes by time. Searches run on the nodes that store the logs.
 */
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import type { LogRow } from "../../src/diagnostics/inspect/types.ts";
import { useTopic } from "../subscriptions.ts";
import { choose, useLocation } from "../router.ts";
import { followLogs } from "../log-stream.ts";
import { clock, count } from "../format.ts";

const LINE = 18;
/** The number of lines rendered above and below the viewport. */
const OVERSCAN = 20;
const TAIL = "200";

export function LogsPage() {
  const { query } = useLocation();
  const services = query.getAll("service");
  const nodes = query.getAll("node");
  const search = query.get("search") ?? "";
  const names = [...useTopic("services").rows.values()].map(({ name }) => name).sort();
  const [typed, setTyped] = useState(search);
  /** A standalone container, whose logs are shown on their own. */
  const container = {
    container: query.get("container") ?? "",
    name: query.get("name") ?? "",
    on: query.get("on") ?? "",
    host: query.get("host") ?? "",
  };
  const isChosen = services.length + nodes.length > 0 || container.container !== "";
  const set = (next: readonly string[]) => {
    const address = new URLSearchParams();
    for (const name of next) address.append("service", name);
    for (const name of nodes) address.append("node", name);
    if (search) address.set("search", search);
    choose(address);
  };
  return (
    <div class="logs">
      <div class="head">
        <h1>Logs</h1>
        {[...services, ...nodes].map((name) => (
          <span key={name} class="chip">
            {name}
            {services.includes(name) && (
              <button
                type="button"
                class="plain"
                aria-label={`Remove ${name}`}
                onClick={() => set(services.filter((one) => one !== name))}
              >
                ×
              </button>
            )}
          </span>
        ))}
        {container.container && (
          <span class="chip">
            {container.name} <span class="soft">on {container.host}</span>
            <button type="button" class="plain" aria-label={`Remove ${container.name}`} onClick={() => set([])}>
              ×
            </button>
          </span>
        )}
        <select
          aria-label="Add a service"
          value=""
          onChange={(event) => event.currentTarget.value && set([...services, event.currentTarget.value])}
        >
          <option value="">add a service …</option>
          {names
            .filter((name) => !services.includes(name))
            .map((name) => (
              <option key={name} value={name}>
                {name}
              </option>
            ))}
        </select>
        <form
          class="push"
          onSubmit={(event) => {
            event.preventDefault();
            choose({ search: typed });
          }}
        >
          <input
            class="filter"
            type="search"
            aria-label="Search"
            placeholder="Search all logs (Enter)"
            value={typed}
            onInput={(event) => setTyped(event.currentTarget.value)}
          />
        </form>
      </div>
      {isChosen ? (
        <Lines
          key={[...services, "/", ...nodes, "/", container.container, search].join()}
          services={services}
          nodes={nodes}
          container={container}
          search={search}
        />
      ) : (
        <p class="none">Select one or more services to view their logs.</p>
      )}
    </div>
  );
}

function Lines({
  services,
  nodes,
  container,
  search,
}: {
  readonly services: readonly string[];
  readonly nodes: readonly string[];
  readonly container: Readonly<Record<string, string>>;
  readonly search: string;
}) {
  const box = useRef<HTMLDivElement>(null);
  /** `shown` is frozen while the user has scrolled up; `all` keeps receiving lines. */
  const lines = useRef({ all: [] as LogRow[], shown: [] as readonly LogRow[], fresh: 0 });
  const [, draw] = useState(0);
  const [top, setTop] = useState(0);
  const [picked, setPicked] = useState<LogRow>();
  const [notes, setNotes] = useState<readonly string[]>([]);
  const follows = useRef(true);
  /** The scroll position at which the view was last at the bottom. */
  const end = useRef(0);
  const catchUp = () => {
    lines.current.shown = [...lines.current.all];
    lines.current.fresh = 0;
    draw((n) => n + 1);
  };
  useEffect(() => {
    let drawing = false;
    const request = { service: services, node: nodes, ...container, search, tail: search ? "all" : TAIL };
    return followLogs(request, lines.current.all, (added, warnings) => {
      setNotes(warnings);
      lines.current.fresh += added;
      if (drawing) return;
      drawing = true;
      requestAnimationFrame(() => {
        drawing = false;
        if (follows.current) catchUp();
        else draw((n) => n + 1);
      });
    });
  }, []);
  useLayoutEffect(() => {
    const { current } = box;
    if (!follows.current || !current) return;
    // The user has just scrolled up, and the scroll event has not fired yet.
    if (current.scrollTop < Math.min(end.current, current.scrollHeight - current.clientHeight) - 1) return;
    current.scrollTop = current.scrollHeight;
    end.current = current.scrollTop;
  });
  const { shown, fresh } = lines.current;
  const height = box.current?.clientHeight ?? 600;
  const first = Math.max(0, Math.floor(top / LINE) - OVERSCAN);
  const visible = shown.slice(first, first + Math.ceil(height / LINE) + 2 * OVERSCAN);
  return (
    <>
      {notes.map((text) => (
        <p key={text} class="warn">
          {text}
        </p>
      ))}
      <div
        ref={box}
        class="lines-box"
        role="log"
        aria-live="off"
        aria-label="Log lines"
        // biome-ignore lint/a11y/noNoninteractiveTabindex: a scrollable region must be focusable
        tabIndex={0}
        onScroll={(event) => {
          const { clientHeight, scrollHeight, scrollTop } = event.currentTarget;
          const isAtEnd = scrollHeight - scrollTop - clientHeight < 2 * LINE;
          if (isAtEnd) end.current = scrollTop;
          if (isAtEnd && !follows.current) catchUp();
          follows.current = isAtEnd;
          setTop(scrollTop);
        }}
      >
        <div style={{ height: `${shown.length * LINE}px`, position: "relative" }}>
          <div style={{ position: "absolute", top: `${first * LINE}px`, minWidth: "100%" }}>
            {visible.map((row, at) => (
              <Line key={first + at} row={row} search={search} pick={setPicked} />
            ))}
          </div>
        </div>
      </div>
      <p class="log-foot soft">
        <span>
          {shown.length === 0 ? (search ? "No matches yet." : "No log lines yet.") : count(shown.length, "line")}
        </span>
        {!follows.current && (
          <button
            type="button"
            class="plain"
            onClick={() => {
              follows.current = true;
              end.current = 0;
              catchUp();
            }}
          >
            {fresh > 0 ? `${count(fresh, "new line")}, to the end ↓` : "To the end ↓"}
          </button>
        )}
        <button type="button" class="plain push" onClick={() => download(lines.current.all)}>
          Download
        </button>
      </p>
      {picked && (
        <div class="picked">
          <p class="soft">
            {new Date(picked.time).toLocaleString()} · {picked.service}
            {picked.slot > 0 && `.${picked.slot}`} on {picked.node} · {picked.stream}{" "}
            <button type="button" class="plain" onClick={() => setPicked(undefined)}>
              Close
            </button>
          </p>
          <pre>{pretty(picked.line)}</pre>
        </div>
      )}
    </>
  );
}

/** Strips ANSI escape sequences. */
// biome-ignore lint/suspicious/noControlCharactersInRegex: the pattern must match ESC
const plain = (line: string) => line.replace(/\u001b\[[\d;?]*[A-Za-z]/g, "");

function Line({
  row,
  search,
  pick,
}: {
  readonly row: LogRow;
  readonly search: string;
  readonly pick: (row: LogRow) => void;
}) {
  const text = plain(row.line);
  const at = search === "" ? -1 : text.toLowerCase().indexOf(search.toLowerCase());
  return (
    // biome-ignore lint/a11y/useKeyWithClickEvents: the whole line is readable in place; a click only shows it wrapped
    // biome-ignore lint/a11y/noStaticElementInteractions: see above
    <div class={row.stream === "stderr" ? "line err" : "line"} onClick={() => pick(row)}>
      <time>{clock(row.time)}</time>
      <b class={`hue${hueOf(row.service + row.slot)}`}>
        {row.service}
        {row.slot > 0 && `.${row.slot}`}
      </b>
      {at < 0 ? (
        text
      ) : (
        <>
          {text.slice(0, at)}
          <mark>{text.slice(at, at + search.length)}</mark>
          {text.slice(at + search.length)}
        </>
      )}
    </div>
  );
}

/** The number of colours that distinguish log sources. The colours have no other meaning. */
const HUES = 6;
const hueOf = (who: string) => [...who].reduce((sum, letter) => sum + letter.charCodeAt(0), 0) % HUES;

function pretty(line: string): string {
  try {
    return JSON.stringify(JSON.parse(line), null, 2);
  } catch {
    return plain(line);
  }
}

function download(rows: readonly LogRow[]): void {
  const text = rows.map(
    ({ line, node, service, slot, time }) =>
      `${new Date(time).toISOString()} ${service}${slot > 0 ? `.${slot}` : ""}@${node} ${line}\n`,
  );
  const url = URL.createObjectURL(new Blob(text, { type: "text/plain" }));
  const link = Object.assign(document.createElement("a"), { href: url, download: "logs.txt", target: "_blank" });
  link.click();
  setTimeout(() => URL.revokeObjectURL(url), 10_000);
}
