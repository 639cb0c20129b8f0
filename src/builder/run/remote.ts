/** What downloads and clones have in common: their result, and the client's secrets that authorize them. */
import { invalid } from "../../base/errors.ts";
import type { Tree } from "../../runtime/paths/tree.ts";
import type { BuildClient } from "../types.ts";
import type { BuildJob } from "./host.ts";

export interface Fetched {
  readonly name: string;
  readonly digest: string;
  /** The server's ETag of a file, or the IDs of a repository's ref and its commit; "" if there is none. */
  readonly version: string;
  /** The files of a repository. */
  readonly tree?: Tree;
  /** The tree that contains a single file, under `name`. */
  readonly file?: Tree;
}

export interface Fetching extends Pick<BuildJob, "signal" | "directory"> {
  readonly request: { readonly client: BuildClient };
  readonly host: { readonly paths: { readonly run: string } };
}

/** Masks credentials in URLs, because build output often ends up in widely readable logs. */
export const withoutUrlCredentials = (text: string): string => text.replace(/(https?:\/\/)[^\s/@]+@/g, "$1xxxxx@");

type Secrets = readonly (readonly [id: string, header: (secret: string) => string])[];

const verbatim = (secret: string) => secret;
const basic = (token: string) => `basic ${Buffer.from(`x-access-token:${token}`).toString("base64")}`;

export const gitSecrets = ({ host }: URL): Secrets => [
  [`GIT_AUTH_HEADER.${host}`, verbatim],
  [`GIT_AUTH_TOKEN.${host}`, basic],
  ["GIT_AUTH_HEADER", verbatim],
  ["GIT_AUTH_TOKEN", basic],
];

export const httpSecrets = ({ hostname }: URL): Secrets => [
  [`HTTP_AUTH_TOKEN_${hostname}`, (token) => `Bearer ${token}`],
  [`HTTP_AUTH_HEADER_${hostname}`, verbatim],
];

/** The Authorization header from the first of these secrets that the client has. */
export async function authorizationOf({ request }: Fetching, secrets: Secrets): Promise<string | undefined> {
  for (const [id, header] of secrets) {
    const data = await request.client.secret?.(id);
    if (data === undefined) continue;
    // A secret from a file ends with a newline.
    const secret = Buffer.from(data).toString("utf8").trim();
    if (/\p{Cc}/u.test(secret)) throw invalid(`secret ${id} must be one line without control characters`);
    return header(secret);
  }
  return undefined;
}
