/** The console sends its OIDC secret by the method that its client is registered for. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { systemClock } from "../../../../src/base/time/clock.ts";
import { Oidc } from "../../../../src/console-server/team/oidc.ts";
import { parseUsers } from "../../../../src/console-server/team/users.ts";
import { authorize, type IdentityProvider, identityProvider } from "../../../support/identity-provider.ts";

const back = "https://127.0.0.1:1/signed-in";
const [basic, post] = ["client_secret_basic", "client_secret_post"] as const;

async function signIn(oidc: Oidc, { issuer, client, secret }: IdentityProvider, more: object = {}): Promise<string> {
  const settings = parseUsers(
    JSON.stringify({ oidc: { issuer, client, secret, scope: "openid", ...more } }),
    "users",
  ).oidc;
  assert.ok(settings);
  const { to, ticket } = await oidc.begin(settings);
  return (await oidc.finish(settings, (await authorize(to, "user")).searchParams, ticket)).name;
}

test("the registered method is detected and remembered", async () => {
  for (const [registered, sent] of [
    [post, [post, post]],
    [basic, [post, basic, basic]],
  ] as const) {
    await using provider = await identityProvider({}, [back], registered);
    const oidc = new Oidc(back, systemClock);
    assert.deepEqual([await signIn(oidc, provider), await signIn(oidc, provider)], ["user", "user"]);
    assert.deepEqual(provider.methods, sent);
  }
});

test("a method in the settings is the only one used; a wrong one or a wrong secret is reported", async () => {
  await using provider = await identityProvider({}, [back], basic);
  const oidc = new Oidc(back, systemClock);
  assert.equal(await signIn(oidc, provider, { authentication: basic }), "user");
  await assert.rejects(signIn(oidc, provider, { authentication: post }), /rejected the console's credentials/);
  assert.deepEqual(provider.methods, [basic, post]);
  await assert.rejects(signIn(oidc, provider, { secret: "wrong" }), /rejected the console's credentials/);
  await assert.rejects(signIn(oidc, provider, { authentication: "jwt" }), /users: oidc\.authentication: /);
});
