/** Sends one HTTP request to a receiver, with the daemon's proxy settings and the system's CAs. */
import { errnoOf } from "../../base/errors.ts";
import { sendHttpRequest } from "../../base/http/request.ts";
import { type Clock, timeLimit } from "../../base/time/clock.ts";
import { VERSION } from "../../engine/version.ts";
import type { AlertRequest } from "./messages.ts";
import type { DeliveryFailure } from "./outbox.ts";

const TIMEOUT_MS = 10_000;

/** Never rejects. Redirects are not followed, because they could lead anywhere. */
export async function postAlert(clock: Clock, { url, body }: AlertRequest): Promise<DeliveryFailure | undefined> {
  using limit = timeLimit(clock, TIMEOUT_MS);
  try {
    const { status, ...response } = await sendHttpRequest(url, {
      method: body ? "POST" : "GET",
      headers: { "user-agent": `Skein/${VERSION}`, ...(body && { "content-type": "application/json" }) },
      ...(body && { body: JSON.stringify(body) }),
      signal: limit.signal,
    });
    response.body.destroy();
    if (status >= 200 && status < 300) return undefined;
    return { error: `HTTP status ${status}`, retryAfterMs: Number(response.headers["retry-after"]) * 1000 || 0 };
  } catch (error) {
    // An error's message may quote the URL.
    return { error: limit.signal.aborted ? "no response in 10 s" : (errnoOf(error) ?? "the request failed") };
  }
}
