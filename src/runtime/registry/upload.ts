/** Writing to a repository: blobs and manifests (OCI distribution v2). */
import type { Readable } from "node:stream";
import { SkeinError } from "../../base/errors.ts";
import type { Descriptor } from "../images/content.ts";
import type { RegistryClient } from "./client.ts";
import type { Response } from "./http.ts";

const isSuccess = ({ status }: Response): boolean => status >= 200 && status <= 299;

/**
 * Whether the repository has a blob. A denied check is no error: the repository may not exist yet, and the upload
 * reports a real denial with its reason.
 */
export async function hasBlob(client: RegistryClient, digest: string): Promise<boolean> {
  const response = await client.request(client.url(`blobs/${digest}`), { method: "HEAD", verified: true });
  response.body.resume();
  return response.status === 200;
}

/** Attempts a cross-repository blob mount. Returns false on any failure. */
export async function mountBlob(client: RegistryClient, digest: string, from: string): Promise<boolean> {
  const both = client.alsoReading(from);
  const url = both.url(`blobs/uploads/?${new URLSearchParams({ mount: digest, from })}`);
  try {
    const { status, headers, body } = await both.request(url, { method: "POST", headers: { "content-length": "0" } });
    body.resume();
    // The registry has started an upload instead.
    if (status === 202) (await both.request(both.follow(headers.location), { method: "DELETE" })).body.resume();
    return status === 201;
  } catch {
    // The upload that follows reports any real problem.
    return false;
  }
}

/** Uploads a blob in one request. `open` returns a fresh stream for each attempt. */
export function putBlob(client: RegistryClient, blob: Descriptor, open: () => Readable): Promise<void> {
  return client.retry(() => upload(client, open, blob.digest, () => blob.digest, blob.size));
}

/** Uploads a blob whose digest is known only after it has been sent. `name` identifies it in errors. */
export function putUnknown(
  client: RegistryClient,
  name: string,
  open: () => Readable,
  digest: () => string,
): Promise<void> {
  return client.retry(() => upload(client, open, name, digest));
}

async function upload(
  client: RegistryClient,
  open: () => Readable,
  name: string,
  digestOf: () => string,
  size?: number,
): Promise<void> {
  const begun = await client.request(client.url("blobs/uploads/"), {
    method: "POST",
    once: true,
    headers: { "content-length": "0" },
  });
  if (begun.status !== 202) throw await client.refusal(begun, name, "push");
  begun.body.resume();
  const location = client.follow(begun.headers.location);
  const sent = await client.request(location, {
    method: "PATCH",
    once: true,
    body: open,
    headers: {
      "content-type": "application/octet-stream",
      ...(size !== undefined && { "content-length": String(size) }),
    },
  });
  // The specification says 202; Amazon ECR responds with 201.
  if (!isSuccess(sent)) throw await client.refusal(sent, name, "push");
  sent.body.resume();
  const last = client.follow(sent.headers.location ?? location.href);
  const digest = digestOf();
  last.searchParams.set("digest", digest);
  const done = await client.request(last, { method: "PUT", once: true, headers: { "content-length": "0" } });
  if (!isSuccess(done)) throw await client.refusal(done, name, "push");
  done.body.resume();
  const kept = done.headers["docker-content-digest"];
  if (kept !== undefined && kept !== digest) {
    throw new SkeinError("internal", `the registry stored ${String(kept)} instead of ${digest}`);
  }
}

/** Returns the digest that the registry reports. */
export async function putManifest(
  client: RegistryClient,
  tag: string,
  bytes: Buffer,
  mediaType: string,
): Promise<string | undefined> {
  const response = await client.request(client.url(`manifests/${tag}`), {
    method: "PUT",
    body: bytes,
    headers: { "content-type": mediaType, "content-length": String(bytes.length) },
  });
  if (!isSuccess(response)) throw await client.refusal(response, tag, "push");
  response.body.resume();
  const digest = response.headers["docker-content-digest"];
  return typeof digest === "string" ? digest : undefined;
}
