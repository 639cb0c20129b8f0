/**
 * Who reaches this API is root, and a browser that holds a client certificate would bring it along for any page that is
 * open in it. So a request that a foreign page has caused is refused before anything is done. Command lines and SDKs send
 * none of these headers, or name the host that they ask. No browser reaches a Unix socket, and there clients for WebSockets
 * name any host.
 */
import type { IncomingMessage } from "node:http";
import { forbidden } from "../../base/errors.ts";

/** The engine serves no pages, and over TCP the browser has checked the host's name against our certificate. */
export function refuseForeignPages({ headers, socket }: IncomingMessage): void {
  if (socket.remoteAddress === undefined) return;
  const { origin, host } = headers;
  const site = headers["sec-fetch-site"];
  // A panel such as Portainer forwards its own page's requests with their Origin. No page can forge either sign of that: browsers
  // alone set Sec-Fetch-Site, and a header of the page's choice needs a preflight request, which never succeeds here.
  const isForwarded = site === "same-origin" || (site === undefined && headers["x-forwarded-for"] !== undefined);
  const isOtherHost = origin !== undefined && hostOf(origin) !== host?.toLowerCase();
  const isForeign = site === "cross-site" || site === "same-site" || (isOtherHost && !isForwarded);
  if (isForeign) throw forbidden(`a page of ${origin ?? "another site"} may not ask this engine`);
}

function hostOf(origin: string): string | undefined {
  return /^(?:https?|wss?):\/\/([^/\s]+)$/i.exec(origin)?.[1]?.toLowerCase();
}
