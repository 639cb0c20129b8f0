/** Open terminals, in a drawer that stays when the page changes. Each is a document of its own: see `console/terminal.ts`. */
import { useEffect, useLayoutEffect, useReducer, useRef, useState } from "preact/hooks";
import { openChannel } from "../subscriptions.ts";

export interface OpenTerminal {
  readonly title: string;
  /** "" for the engine that is asked. */
  readonly node: string;
  readonly container: string;
}

interface Kept extends OpenTerminal {
  readonly id: string;
}

/** The shells are the console's, not the tab's: after a reload they go on. */
const KEY = "skein-terminals";
let open: readonly Kept[] = JSON.parse(sessionStorage.getItem(KEY) ?? "[]");
let shown = open[0]?.id ?? "";
/** It was asked for just now: what is typed next is meant for it, and not for one that is there again after a reload. */
let wanted = "";
let redraw = () => {};

function become(next: readonly Kept[], show: string): void {
  open = next;
  shown = show;
  sessionStorage.setItem(KEY, JSON.stringify(open));
  redraw();
}

export function openTerminal(terminal: OpenTerminal): void {
  const id = crypto.randomUUID();
  wanted = id;
  become([...open, { ...terminal, id }], id);
}

function leave(id: string): void {
  const rest = open.filter((one) => one.id !== id);
  become(rest, shown === id ? (rest.at(-1)?.id ?? "") : shown);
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
            <button type="button" class="plain" aria-pressed={one.id === shown} onClick={() => become(open, one.id)}>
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

function Screen({ terminal, hidden }: { readonly terminal: Kept; readonly hidden: boolean }) {
  const frame = useRef<HTMLIFrameElement>(null);
  const [end, setEnd] = useState<string>();
  // Before the frame says how large it is.
  useLayoutEffect(() => {
    let size = { width: 80, height: 24 };
    let channel: ReturnType<typeof openChannel> | undefined;
    const tell = (message: unknown) => frame.current?.contentWindow?.postMessage(message, location.origin);
    const begin = () => {
      const { container, id, node, title } = terminal;
      channel = openChannel(
        id,
        () => {
          // What was written comes again.
          tell({ reset: true });
          return { open: "terminal", container, node, title, ...size };
        },
        (message) => {
          if (message.output !== undefined) tell({ output: message.output });
          if (message.end !== undefined) setEnd(message.end || "The shell has ended.");
        },
      );
    };
    const hear = ({ data, origin, source }: MessageEvent) => {
      if (origin !== location.origin || source !== frame.current?.contentWindow) return;
      if (typeof data.input === "string") channel?.say({ input: data.input });
      if (typeof data.width !== "number") return;
      size = { width: data.width, height: data.height };
      if (channel) channel.say(size);
      else begin();
      if (wanted !== terminal.id) return;
      wanted = "";
      tell({ focus: true });
    };
    addEventListener("message", hear);
    return () => {
      removeEventListener("message", hear);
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
