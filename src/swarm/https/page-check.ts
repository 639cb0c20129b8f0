/** The proxy's entrance for the check of a domain's first page, and the node's request to it. */
import { once } from "node:events";
import { get, type IncomingMessage } from "node:http";
import type { Socket } from "node:net";
import { type Clock, timeLimit } from "../../base/time/clock.ts";

/** An abstract socket, so only the proxy's own network namespace reaches it. */
export const PAGE_CHECK_SOCKET = "skein-page-check";
const TIMEOUT_MS = 10_000;
const MAX_REDIRECTS = 5;

/** It needs no certificate and no password, so that every site can be checked. Its requests are not counted. */
export const pageCheckFrontend = `frontend page-check
  bind abns@${PAGE_CHECK_SOCKET}
  no log
  http-request set-var(req.path) path
  http-request set-var(txn.backend) req.hdr(host),concat(,req.path,/),map_beg(routes.map)
  http-request return status 404 if !{ var(txn.backend) -m found } || { var(txn.backend) -m beg https:// }
  use_backend %[var(txn.backend)]
`;

/** Follows redirects within the domain, because many first pages only lead to a login. Returns 0 after a timeout. */
export async function pageStatus(
  first: string,
  connect: (signal: AbortSignal) => Socket,
  clock: Clock,
): Promise<number> {
  using limit = timeLimit(clock, TIMEOUT_MS);
  let url = new URL(first);
  for (let redirects = 0; ; redirects++) {
    const { host, pathname, search } = url;
    const headers = {
      host,
      accept: "text/html,*/*",
      "user-agent": "skein-deploy",
      "x-forwarded-host": host,
      "x-forwarded-proto": "https",
      "x-forwarded-port": "443",
    };
    const request = get({ path: pathname + search, headers, createConnection: () => connect(limit.signal) });
    try {
      const [response] = (await once(request, "response")) as [IncomingMessage];
      const { statusCode: status = 0, headers: { location } = {} } = response.on("error", () => {});
      const next = status >= 300 && status < 400 && location ? URL.parse(location, url.href) : null;
      if (next?.host !== host || redirects === MAX_REDIRECTS) return status;
      url = next;
    } catch (error) {
      if (limit.signal.aborted) return 0;
      throw error;
    } finally {
      request.on("error", () => {}).destroy();
    }
  }
}
