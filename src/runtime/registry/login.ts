/** `docker login`: whether a registry accepts the credentials. */
import { STATUS_CODES } from "node:http";
import { invalid, SkeinError } from "../../base/errors.ts";
import type { RegistryAuth } from "../types.ts";
import { apiRootOf, RegistryConnection } from "./connection.ts";
import type { RegistryRules } from "./registry-config.ts";

/** The host in "https://index.docker.io/v1/", "localhost:5000" or "harbor". Unlike in an image name, a bare word is a host. */
function registryHost(address: string): string {
  if (address === "") return "docker.io";
  const host = URL.parse(`https://${address.replace(/^https?:\/\//, "")}`)?.host;
  if (!host || /^(?!https?:)[^/]*:\/\//.test(address)) {
    throw invalid(`unable to parse server address ${JSON.stringify(address)}`);
  }
  return host === "index.docker.io" ? "docker.io" : host;
}

/** Throws `unauthorized` if the registry rejects the credentials. */
export async function login(auth: RegistryAuth, signal?: AbortSignal, rules?: RegistryRules): Promise<void> {
  const denied = (reason: string) => new SkeinError("unauthorized", `Get "${connection.root.href}": ${reason}`);
  const root = apiRootOf(registryHost(auth.serveraddress ?? ""));
  const connection: RegistryConnection = new RegistryConnection(root, [], denied, {
    auth,
    rules,
    ...(signal && { signal }),
  });
  await connection.connect();
  const { status, body } = await connection.request(connection.root);
  body.resume();
  if (status === 200) return;
  if (status === 401 || status === 403) throw denied("unauthorized: authentication required");
  const failure = `${status} ${STATUS_CODES[status] ?? ""}`.trim();
  throw new SkeinError("internal", `login attempt to ${connection.root.href} failed with status: ${failure}`);
}
