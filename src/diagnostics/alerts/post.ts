/** Sends one HTTP request to a receiver, with the daemon's proxy settings and the system's CAs. */
import { once } from "node:events";
import { request as httpRequest, type IncomingMessage } from "node:http";
import { request as httpsRequest } from "node:https";
import { errnoOf } from "../../base/errors.ts";
import { type Clock, timeLimit } from "../../base/time/clock.ts";
import { VERSION } from "../../engine/version.ts";
import { agentFor } from "../../runtime/registry/agents.ts";
import type { AlertRequest } from "./messages.ts";
import type { DeliveryFailure } from "./outbox.ts";

const TIMEOUT_MS = 10_000;

/** Never rejects. Redirects are not followed, because they could lead anywhere. */
export async function postAlert(clock: Clock, { url, body }: AlertRequest): Promise<DeliveryFailure | undefined> {
  using limit = timeLimit(clock, TIMEOUT_MS);
  try {
    const request = (url.protocol === "https:" ? httpsRequest : httpRequest)(url, {
      method: body ? "POST" : "GET",
      headers: { "User-Agent": `Skein/${VERSION}`, ...(body && { "Content-Type": "application/json" }) },
      agent: agentFor(url, false),
      signal: limit.signal,
    });
    request.on("error", () => {}).end(body && JSON.stringify(body));
    const [response]: IncomingMessage[] = await once(request, "response");
    request.destroy();
    const status = response?.statusCode ?? 0;
    if (status >= 200 && status < 300) return undefined;
    return { error: `HTTP status ${status}`, retryAfterMs: Number(response?.headers["retry-after"]) * 1000 || 0 };
  } catch (error) {
    // An error's message may quote the URL.
    return { error: limit.signal.aborted ? "no response in 10 s" : (errnoOf(error) ?? "the request failed") };
  }
}
