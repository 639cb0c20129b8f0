/** Sends a request to a registry or another server, follows its redirects, and words TLS errors as Docker does. */
import { readLimited } from "../../base/budget.ts";
import { explainTls } from "../../base/http/certificates.ts";
import { type HttpRequestOptions, type HttpResponse, sendHttpRequest } from "../../base/http/request.ts";

const MAX_REDIRECTS = 10;
const MAX_BODY = 8 * 1024 * 1024;

/** Its URL is the final one, after redirects. */
export type Response = HttpResponse;

export interface RequestOptions extends HttpRequestOptions {
  /** Follow redirects from HTTPS to plain HTTP. */
  readonly allowsDowngrade?: boolean;
  /** The Authorization header for the target of a redirect to another host. */
  readonly authorizeRedirect?: (url: URL) => Promise<string | undefined>;
}

export async function sendToRegistry(url: URL, options: RequestOptions = {}, redirects = 0): Promise<Response> {
  const response = await sendHttpRequest(url, options).catch((error) => {
    throw error instanceof Error ? explainTls(error, url.host) : error;
  });
  const location = response.headers.location;
  if (![301, 302, 303, 307, 308].includes(response.status) || location === undefined) return response;
  response.body.resume();
  if (redirects >= MAX_REDIRECTS) throw new Error(`${url.origin} redirects too often`);
  const next = new URL(location, url);
  const isDowngrade = url.protocol === "https:" && next.protocol === "http:";
  if (!["https:", "http:"].includes(next.protocol) || (isDowngrade && !options.allowsDowngrade)) {
    throw new Error(`${url.origin} redirects from ${url.protocol.slice(0, -1)} to ${next.protocol}`);
  }
  const { addresses, ...rest } = options;
  const headers = { ...options.headers };
  // The credentials are for the registry only, not for redirect targets.
  if (next.host !== url.host || isDowngrade) delete headers.authorization;
  const authorization = await options.authorizeRedirect?.(next);
  if (authorization) headers.authorization = authorization;
  const pinned = addresses && next.hostname === url.hostname && { addresses };
  return await sendToRegistry(next, { ...rest, ...pinned, headers }, redirects + 1);
}

/** Reads a small body into memory. */
export const bodyOf = (response: Response): Promise<Buffer> =>
  readLimited(response.body, MAX_BODY, "the registry's response is too large");
