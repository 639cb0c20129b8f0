/**
 * Who may ask the console at all, before anything else is looked at. Every page that is open in the browser can send requests
 * to it, on loopback too, and a name of theirs can be made to point here. So what a request says of itself is compared with
 * where we are, never with another thing that it says.
 */
import type { IncomingHttpHeaders } from "node:http";

/** Headers of every answer. Nothing from elsewhere is loaded, nothing is framed, and no text becomes markup. */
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
 * The terminal is a document of its own, in a frame of the page: xterm.js writes styles into it, and under the page's policy
 * would show nothing. It has no session and asks for nothing.
 */
export const terminalHeaders: Readonly<Record<string, string>> = {
  "Content-Security-Policy":
    "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; base-uri 'none'; form-action 'none'; " +
    "frame-ancestors 'self'",
};

/** Where the console is, as browsers name it. */
export interface Place {
  /** "127.0.0.1:7373" */
  readonly host: string;
  /** "http://127.0.0.1:7373" */
  readonly origin: string;
}

/** Why a request is refused, in words for whoever typed an address; undefined where it may go on. */
export function refusal(headers: IncomingHttpHeaders, place: Place, needsOrigin: boolean): string | undefined {
  const { host, origin } = headers;
  if (host?.toLowerCase() !== place.host) return `this console answers at ${place.origin}/ only`;
  if (origin === undefined ? needsOrigin : origin !== place.origin) {
    return "a page from elsewhere may not ask this console";
  }
  const site = headers["sec-fetch-site"];
  // A click on the link in a terminal, a chat or a mail is "none" or "cross-site" with nothing but the page in return.
  const isVisit = headers["sec-fetch-mode"] === "navigate" && headers["sec-fetch-dest"] === "document";
  if (site !== undefined && site !== "same-origin" && site !== "none" && !isVisit) {
    return "a page from elsewhere may not ask this console";
  }
  return undefined;
}
