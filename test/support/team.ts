/** A multi-user console over TLS with an identity provider, for browser tests and screenshots. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { hashPassword } from "../../src/console-server/team/passwords.ts";
import { startTeamConsole } from "../../src/console-server/team/team.ts";
import { writeCertificates } from "./certificates.ts";
import { identityProvider } from "./identity-provider.ts";

export const PASSWORD = "correct horse battery";
const files = join(import.meta.dirname, "../../dist/console");

/**
 * The local account `vera` is a viewer and `anna` an admin. At the provider, `dora` is an operator and `nobody` has no
 * role.
 */
export async function teamFor(socket: string, idleHours = 12) {
  const dir = mkdtempSync(join(tmpdir(), "skein-team-"));
  const parts = new AsyncDisposableStack();
  parts.defer(() => rmSync(dir, { recursive: true, force: true }));
  const port = await freePort();
  const { server: tls } = await writeCertificates(dir, ["server"], ["127.0.0.1"]);
  const known = { dora: { email: "dora@example.org", email_verified: true }, nobody: {} };
  const provider = parts.use(await identityProvider(known, [`https://127.0.0.1:${port}/signed-in`]));
  const hash = await hashPassword(PASSWORD, 14, 1);
  const { client, issuer, secret } = provider;
  const users = join(dir, "users.yaml");
  const settings = {
    users: {
      vera: { role: "viewer", password: hash },
      anna: { role: "admin", password: hash },
      "dora@example.org": { role: "operate" },
    },
    oidc: { issuer, client, secret, scope: "openid email", name: "Example SSO" },
  };
  // JSON is YAML.
  writeFileSync(users, JSON.stringify(settings));
  const target = { kind: "unix", path: socket } as const;
  const log = (text: string) => void process.stderr.write(`team's console: ${text}\n`);
  const { origin } = parts.use(
    await startTeamConsole({ target, files, host: "127.0.0.1", port, tls, users, log, idleHours }),
  );
  return { origin, users, [Symbol.asyncDispose]: () => parts.disposeAsync() };
}

/** The provider needs the redirect URI, and so the port, before the console listens. */
export async function freePort(): Promise<number> {
  const server = createServer();
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const { port } = server.address() as AddressInfo;
  await new Promise((resolve) => server.close(resolve));
  return port;
}
