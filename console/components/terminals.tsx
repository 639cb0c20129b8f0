/**
 * The drawer of open terminals, which persists across navigation. Each terminal is an iframe: see
 * `console/terminal.ts`.
 */
import { useEffect, useLayoutEffect, useReducer, useRef, useState } from "preact/hooks";
import { openChannel } from "../subscriptions.ts";

export interface OpenTerminal {
  readonly title: string;
  /** "" for the connected engine. */
  readonly node: string;
  readonly container: string;
}

interface SavedTerminal extends OpenTerminal {
  readonly id: string;
}

/** The open terminals are saved in sessionStorage. Their shells belong to the server and survive a reload. */
const KEY = "skein-terminals";
let open: readonly SavedTerminal[] = JSON.parse(sessionStorage.getItem(KEY) ?? "[]");
let shown = open[0]?.id ?? "";
/** The terminal that the user just opened, which gets the focus. Terminals restored after a reload do not. */
let pendingFocus = "";
let redraw = () => {};

function setTerminals(next: readonly SavedTerminal[], show: string): void {
  open = next;
  shown = show;
  sessionStorage.setItem(KEY, JSON.stringify(open));
  redraw();
}

export function openTerminal(terminal: OpenTerminal): void {
  const id = crypto.randomUUID();
  pendingFocus = id;
  setTerminals([...open, { ...terminal, id }], id);
}

function leave(id: string): void {
  const rest = open.filter((one) => one.id !== id);
  setTerminals(rest, shown === id ? (rest.at(-1)?.id ?? "") : shown);
}

export function Drawer() {
  const [, draw] = useReducer<number, void>((n) => n + 1, 0);
  useEffect(() => {
    redraw = () => draw();
  }, []);
  if (open.length === 0) return null;
  return (
    <section class="drawer" aria-label="Terminals">
      <div class="tabs">
        {open.map((one) => (
          <span key={one.id} class={one.id === shown ? "tab on" : "tab"}>
            <button
              type="button"
              class="plain"
              aria-pressed={one.id === shown}
              onClick={() => setTerminals(open, one.id)}
            >
              {one.title}
            </button>
            <button type="button" class="plain" aria-label={`Close ${one.title}`} onClick={() => leave(one.id)}>
              ×
            </button>
          </span>
        ))}
      </div>
      {open.map((one) => (
        <Screen key={one.id} terminal={one} hidden={one.id !== shown} />
      ))}
    </section>
  );
}

function Screen({ terminal, hidden }: { readonly terminal: SavedTerminal; readonly hidden: boolean }) {
  const frame = useRef<HTMLIFrameElement>(null);
  const [end, setEnd] = useState<string>();
  // Register the listener before the frame reports its size.
  useLayoutEffect(() => {
    let size = { width: 80, height: 24 };
    let channel: ReturnType<typeof openChannel> | undefined;
    const postToFrame = (message: unknown) => frame.current?.contentWindow?.postMessage(message, location.origin);
    const begin = () => {
      const { container, id, node, title } = terminal;
      channel = openChannel(
        id,
        () => {
          // The server replays the recent output, so clear the screen first.
          postToFrame({ reset: true });
          return { open: "terminal", container, node, title, ...size };
        },
        (message) => {
          if (message.output !== undefined) postToFrame({ output: message.output });
          if (message.end !== undefined) setEnd(message.end || "The shell has exited.");
        },
      );
    };
    const onMessage = ({ data, origin, source }: MessageEvent) => {
      if (origin !== location.origin || source !== frame.current?.contentWindow) return;
      if (typeof data.input === "string") channel?.say({ input: data.input });
      if (typeof data.width !== "number") return;
      size = { width: data.width, height: data.height };
      if (channel) channel.say(size);
      else begin();
      if (pendingFocus !== terminal.id) return;
      pendingFocus = "";
      postToFrame({ focus: true });
    };
    addEventListener("message", onMessage);
    return () => {
      removeEventListener("message", onMessage);
      channel?.close();
    };
  }, []);
  return (
    <div class="screen" hidden={hidden}>
      {end !== undefined && (
        <p role="status" class="soft">
          {end}
        </p>
      )}
      <iframe ref={frame} src="/terminal" title={`Terminal: ${terminal.title}`} />
    </div>
  );
}
