/**
 * CSRF protection. API access is equivalent to root, and a browser that has a client certificate presents it for
 * requests from any open page, so cross-origin requests are refused before they are handled. CLIs and SDKs send none of
 * these headers, or name the host that they connect to. Unix sockets are exempt: browsers cannot reach them, and
 * WebSocket clients send an arbitrary origin there.
 */
import type { IncomingMessage } from "node:http";
import { forbidden } from "../../base/errors.ts";

/**
 * Throws for a request from another site's page. Comparing Origin with Host is safe, because the engine serves no pages
 * itself, and the browser has checked the host name against the server's certificate.
 */
export function refuseForeignPages({ headers, socket }: IncomingMessage): void {
  if (socket.remoteAddress === undefined) return;
  const { origin, host } = headers;
  const site = headers["sec-fetch-site"];
  // A panel such as Portainer forwards its own page's requests with their Origin. A page cannot forge either indicator:
  // only browsers set Sec-Fetch-Site, and a custom header needs a CORS preflight, which never succeeds here.
  const isForwarded = site === "same-origin" || (site === undefined && headers["x-forwarded-for"] !== undefined);
  const isOtherHost = origin !== undefined && hostOf(origin) !== host?.toLowerCase();
  const isForeign = site === "cross-site" || site === "same-site" || (isOtherHost && !isForwarded);
  if (isForeign) throw forbidden(`cross-origin request from ${origin ?? "another site"} is not allowed`);
}

function hostOf(origin: string): string | undefined {
  return /^(?:https?|wss?):\/\/([^/\s]+)$/i.exec(origin)?.[1]?.toLowerCase();
}
