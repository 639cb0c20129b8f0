/**
 * The terminal, which runs in an iframe because xterm.js injects inline styles that the page's CSP forbids. It has no
 * session; input and output pass through the parent page by postMessage.
 */
import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";

const terminal = new Terminal({
  fontFamily: 'ui-monospace, Menlo, Consolas, "DejaVu Sans Mono", monospace',
  fontSize: 13,
  scrollback: 5_000,
  screenReaderMode: true,
  theme: { background: "#16171a", foreground: "#e3e4e7" },
});
const fit = new FitAddon();
terminal.loadAddon(fit);
terminal.open(document.body);

const postToParent = (message: unknown) => parent.postMessage(message, location.origin);
const measure = () => {
  // Keep the previous size while the frame is hidden.
  if (document.body.clientHeight < 40) return;
  fit.fit();
  postToParent({ width: terminal.cols, height: terminal.rows });
};

terminal.onData((input) => postToParent({ input }));
// Input alone is no sign of the user, because the terminal also replies to programs.
for (const type of ["pointerdown", "keydown", "wheel", "input"])
  addEventListener(type, () => postToParent({ active: true }), { capture: true, passive: true });

// In screen reader mode, xterm.js ignores text that comes without a key press, as from dictation or an emoji picker.
const IME_KEY_CODE = 229;
let isKeyPress = false;
for (const type of ["keydown", "keypress", "keyup"] as const) {
  const note = ({ keyCode }: KeyboardEvent) => {
    isKeyPress = type === "keypress" || (type === "keydown" && keyCode === IME_KEY_CODE);
  };
  addEventListener(type, note, true);
}
addEventListener(
  "input",
  (event) => {
    if (event instanceof InputEvent && event.inputType === "insertText" && event.data && !isKeyPress)
      terminal.input(event.data);
    isKeyPress = false;
  },
  true,
);

addEventListener("message", ({ data, origin, source }) => {
  if (origin !== location.origin || source !== parent) return;
  if (data.reset) terminal.reset();
  if (data.focus) terminal.focus();
  if (typeof data.output === "string") terminal.write(Uint8Array.from(atob(data.output), (one) => one.charCodeAt(0)));
});
new ResizeObserver(measure).observe(document.body);
measure();
