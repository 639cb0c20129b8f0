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
addEventListener("message", ({ data, origin, source }) => {
  if (origin !== location.origin || source !== parent) return;
  if (data.reset) terminal.reset();
  if (data.focus) terminal.focus();
  if (typeof data.output === "string") terminal.write(Uint8Array.from(atob(data.output), (one) => one.charCodeAt(0)));
});
new ResizeObserver(measure).observe(document.body);
measure();
