/**
 * The drawer of open terminals, which persists across navigation. Each terminal is an iframe: see
 * `console/terminal.ts`.
 */
import { useEffect, useLayoutEffect, useReducer, useRef, useState } from "preact/hooks";
import { noteActivity, onDropData, openChannel } from "../subscriptions.ts";

export interface OpenTerminal {
  readonly title: string;
  /** "" for the connected engine. */
  readonly node: string;
  readonly container: string;
}

interface SavedTerminal extends OpenTerminal {
  readonly id: string;
  /** It has had a shell, so a reload must not start another. */
  readonly hasStarted?: true;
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

onDropData(() => setTerminals([], ""));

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

const controlKeys = new Map(
  Object.entries({
    Enter: "\r",
    Tab: "\t",
    Backspace: "\x7f",
    Escape: "\x1b",
    Delete: "\x1b[3~",
    Home: "\x1b[H",
    End: "\x1b[F",
    ArrowUp: "\x1b[A",
    ArrowDown: "\x1b[B",
    ArrowRight: "\x1b[C",
    ArrowLeft: "\x1b[D",
  }),
);

/** Returns what a terminal sends for a key that inserts no text. Ctrl-V is left to paste. */
function controlInput({ key, ctrlKey, altKey }: KeyboardEvent): string | undefined {
  if (ctrlKey && !altKey && /^[a-uw-z]$/.test(key)) return String.fromCharCode(key.charCodeAt(0) - 96);
  return controlKeys.get(key);
}

function Screen({ terminal, hidden }: { readonly terminal: SavedTerminal; readonly hidden: boolean }) {
  const frame = useRef<HTMLIFrameElement>(null);
  const [end, setEnd] = useState<string>();
  const keyboard = useRef<HTMLTextAreaElement>(null);
  const [isCatching, setCatching] = useState(pendingFocus === terminal.id);
  /** Sends input to the shell, or holds it until the channel is open. */
  const type = useRef((_input: string) => {});
  // Register the listener before the frame reports its size.
  useLayoutEffect(() => {
    let size = { width: 80, height: 24 };
    let channel: ReturnType<typeof openChannel> | undefined;
    let early = "";
    /** The next output is the server's replay, which replaces the screen. */
    let isReplay = false;
    let resume = terminal.hasStarted ?? false;
    type.current = (input) => {
      if (channel) channel.say({ input });
      else early += input;
    };
    keyboard.current?.focus({ preventScroll: true });
    const postToFrame = (message: unknown) => frame.current?.contentWindow?.postMessage(message, location.origin);
    const begin = () => {
      const { container, id, node, title } = terminal;
      channel = openChannel(
        id,
        () => {
          isReplay = true;
          return { open: "terminal", container, node, title, resume, ...size };
        },
        (message) => {
          if (message.end !== undefined) setEnd(message.end || "The shell has exited.");
          if (message.output === undefined) return;
          postToFrame({ reset: isReplay, output: message.output });
          isReplay = false;
          if (!resume)
            setTerminals(
              open.map((saved) => (saved.id === id ? { ...saved, hasStarted: true } : saved)),
              shown,
            );
          resume = true;
        },
      );
      if (early !== "") channel.say({ input: early });
    };
    const onMessage = ({ data, origin, source }: MessageEvent) => {
      if (origin !== location.origin || source !== frame.current?.contentWindow) return;
      if (data.active) noteActivity();
      if (typeof data.input === "string") type.current(data.input);
      if (typeof data.width !== "number") return;
      size = { width: data.width, height: data.height };
      if (channel) channel.say(size);
      else begin();
      // The user may have clicked elsewhere while the frame was loading.
      if (keyboard.current === document.activeElement) postToFrame({ focus: true });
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
      {isCatching && (
        // Receives the keys until the frame has loaded and takes the focus.
        <textarea
          ref={keyboard}
          class="unseen"
          aria-label={`Input of ${terminal.title}`}
          autocapitalize="off"
          spellcheck={false}
          onKeyDown={(event) => {
            event.stopPropagation();
            const input = controlInput(event);
            if (input === undefined) return;
            event.preventDefault();
            type.current(input);
          }}
          onInput={({ currentTarget }) => {
            type.current(currentTarget.value.replaceAll("\n", "\r"));
            currentTarget.value = "";
          }}
          onBlur={() => setCatching(false)}
        />
      )}
      <iframe ref={frame} src="/terminal" title={`Terminal: ${terminal.title}`} />
    </div>
  );
}
