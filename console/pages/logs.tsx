/**
 * The Logs page: merges the logs of selected services and nodes by time. Searches run on the nodes that store the logs.
 */
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { logOrigin, withoutColours } from "../../src/base/log-text.ts";
import type { LogRow } from "../../src/diagnostics/inspect/types.ts";
import { useTopic } from "../subscriptions.ts";
import { choose, useLocation } from "../router.ts";
import { download } from "../download.ts";
import { indented, MAX_LINES } from "../log-buffer.ts";
import { followLogs, type LogCut } from "../log-stream.ts";
import { count, dateAndClock, number } from "../format.ts";

const LINE = 18;
/** The number of lines rendered above and below the viewport. */
const OVERSCAN = 20;
/** The lines of each task that are loaded at first. */
const TAIL = 200;

export function LogsPage() {
  const { query } = useLocation();
  const services = query.getAll("service");
  const nodes = query.getAll("node");
  const search = query.get("search") ?? "";
  const until = Number(query.get("until")) || Number.POSITIVE_INFINITY;
  const tail = search || query.has("until") ? "all" : String(Number(query.get("tail")) || TAIL);
  const names = [...useTopic("services").rows.values()].map(({ name }) => name).sort();
  const [typed, setTyped] = useState(search);
  useEffect(() => setTyped(search), [search]);
  /** A standalone container, whose logs are shown on their own. */
  const container = {
    container: query.get("container") ?? "",
    name: query.get("name") ?? "",
    on: query.get("on") ?? "",
    host: query.get("host") ?? "",
  };
  const isChosen = services.length + nodes.length > 0 || container.container !== "" || search !== "";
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
            choose({ search: typed, until: "" });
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
          key={[...services, "/", ...nodes, "/", container.container, search, tail, until].join()}
          services={services}
          nodes={nodes}
          container={container}
          search={search}
          tail={tail}
          until={until}
        />
      ) : (
        <p class="none">Select one or more services to view their logs, or search all of them.</p>
      )}
    </div>
  );
}

function Lines({
  services,
  nodes,
  container,
  search,
  tail,
  until,
}: {
  readonly services: readonly string[];
  readonly nodes: readonly string[];
  readonly container: Readonly<Record<string, string>>;
  readonly search: string;
  readonly tail: string;
  readonly until: number;
}) {
  const box = useRef<HTMLDivElement>(null);
  /** `shown` is frozen while the user has scrolled up; `all` keeps receiving lines. */
  const lines = useRef({ all: [] as LogRow[], shown: [] as readonly LogRow[], fresh: 0 });
  const [, draw] = useState(0);
  const [top, setTop] = useState(0);
  const [picked, setPicked] = useState<LogRow>();
  const [notes, setNotes] = useState<readonly string[]>([]);
  const [cut, setCut] = useState<LogCut>("");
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
    const request = { service: services, node: nodes, ...container, search, tail, until };
    return followLogs(request, lines.current.all, (added, warnings, missing) => {
      setCut(missing);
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
        <Cut cut={cut} tail={Number(tail)} until={until} oldest={lines.current.all[0]?.time ?? 0} />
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
        <button type="button" class="plain push" onClick={() => download("logs.txt", lines.current.all.map(fileLine))}>
          Download
        </button>
      </p>
      {picked && (
        <div class="picked">
          <p class="soft">
            {new Date(picked.time).toLocaleString()} · {logOrigin(picked)} on {picked.node} · {picked.stream}{" "}
            <button type="button" class="plain" onClick={() => setPicked(undefined)}>
              Close
            </button>
          </p>
          <pre>{indented(withoutColours(picked.line))}</pre>
        </div>
      )}
    </>
  );
}

interface CutProps {
  readonly cut: LogCut;
  readonly tail: number;
  readonly until: number;
  /** The time of the first line. */
  readonly oldest: number;
}

/** Says which lines are not shown, and leads to them. */
function Cut({ cut, tail, until, oldest }: CutProps) {
  const earlier = () => choose(cut === "tail" ? { tail: String(tail * 10) } : { until: String(oldest) });
  return (
    <>
      {cut && (
        <span>
          {cut === "tail"
            ? `Each task's log starts ${number(tail)} lines back.`
            : `Only the last ${number(MAX_LINES)} are shown.`}{" "}
          <button type="button" class="plain" onClick={earlier}>
            Earlier lines
          </button>
        </span>
      )}
      {Number.isFinite(until) && (
        <span>
          Up to {new Date(until).toLocaleString()}.{" "}
          <button type="button" class="plain" onClick={() => choose({ until: "" })}>
            Newest lines
          </button>
        </span>
      )}
    </>
  );
}

function Line({
  row,
  search,
  pick,
}: {
  readonly row: LogRow;
  readonly search: string;
  readonly pick: (row: LogRow) => void;
}) {
  const text = withoutColours(row.line);
  const at = search === "" ? -1 : text.toLowerCase().indexOf(search.toLowerCase());
  return (
    // biome-ignore lint/a11y/useKeyWithClickEvents: the whole line is readable in place; a click only shows it wrapped
    // biome-ignore lint/a11y/noStaticElementInteractions: see above
    <div class={row.stream === "stderr" ? "line err" : "line"} onClick={() => pick(row)}>
      <time>{dateAndClock(row.time)}</time>
      <b class={`hue${hueOf(row.service + row.slot)}`}>{logOrigin(row)}</b>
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

const fileLine = (row: LogRow): string =>
  `${new Date(row.time).toISOString()} ${logOrigin(row)}@${row.node} ${row.line}\n`;
