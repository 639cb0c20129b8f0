/**
 * Protects the console against CSRF and DNS rebinding, before any other processing. Any page in the browser can send
 * requests to the console, even on loopback, and can point its own DNS name at it. So Host and Origin are compared with
 * the configured address, never with each other.
 */
import type { IncomingHttpHeaders } from "node:http";

/** Security headers of every response. They forbid external resources, framing, and turning strings into markup. */
export const pageHeaders: Readonly<Record<string, string>> = {
  "Content-Security-Policy":
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; frame-src 'self'; " +
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
  "X-Content-Type-Options": "nosniff",
  "Referrer-Policy": "no-referrer",
  "Cross-Origin-Opener-Policy": "same-origin",
  "Cross-Origin-Resource-Policy": "same-origin",
  "Cache-Control": "no-store",
};

/**
 * Headers of the terminal's iframe. xterm.js injects inline styles, which the page's CSP would block. The frame has no
 * session and makes no requests.
 */
export const terminalHeaders: Readonly<Record<string, string>> = {
  "Content-Security-Policy":
    "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; base-uri 'none'; form-action 'none'; " +
    "frame-ancestors 'self'",
};

/** The console's address as browsers see it. */
export interface ConsoleOrigin {
  /** For example "127.0.0.1:7373". */
  readonly host: string;
  /** For example "http://127.0.0.1:7373". */
  readonly origin: string;
}

/** Returns a user-readable reason to reject the request, or undefined if it is allowed. */
export function originError(
  headers: IncomingHttpHeaders,
  place: ConsoleOrigin,
  needsOrigin: boolean,
): string | undefined {
  const { host, origin } = headers;
  if (host?.toLowerCase() !== place.host) return `this console is only available at ${place.origin}/`;
  if (origin === undefined ? needsOrigin : origin !== place.origin) {
    return "cross-origin requests are not allowed";
  }
  const site = headers["sec-fetch-site"];
  // Allow top-level navigation, such as a link clicked in a terminal, chat or mail. It only returns the static page.
  const isNavigation = headers["sec-fetch-mode"] === "navigate" && headers["sec-fetch-dest"] === "document";
  if (site !== undefined && site !== "same-origin" && site !== "none" && !isNavigation) {
    return "cross-origin requests are not allowed";
  }
  return undefined;
}
