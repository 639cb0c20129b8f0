/** A real OpenID provider (oidc-provider) on loopback, with a login form that needs only a name. */
import { once } from "node:events";
import { createServer, type IncomingMessage } from "node:http";
import type { AddressInfo } from "node:net";
import { Provider } from "oidc-provider";

export interface Known {
  readonly email?: string;
  readonly email_verified?: boolean;
  readonly groups?: readonly string[];
}

export interface IdentityProvider extends AsyncDisposable {
  readonly issuer: string;
  readonly client: string;
  readonly secret: string;
  /** How each token request so far carried the secret. */
  readonly methods: SecretMethod[];
}

export type SecretMethod = "client_secret_basic" | "client_secret_post";

/**
 * `backs` lists the allowed redirect URIs. `registered` is the only accepted client authentication method, as Authelia
 * enforces it.
 */
export async function identityProvider(
  known: Readonly<Record<string, Known>>,
  backs: readonly string[],
  registered?: SecretMethod,
): Promise<IdentityProvider> {
  const server = createServer();
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  const issuer = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const [client, secret] = ["skein-console", "a secret of the test"];
  const provider = new Provider(issuer, {
    clients: [{ client_id: client, client_secret: secret, redirect_uris: [...backs] }],
    pkce: { required: () => true },
    features: { devInteractions: { enabled: false } },
    claims: { openid: ["sub"], email: ["email", "email_verified"], groups: ["groups"] },
    cookies: { keys: ["only for tests"] },
    findAccount: (_ctx, id) => ({ accountId: id, claims: () => ({ sub: id, ...known[id] }) }),
    interactions: { url: (_ctx, { uid }) => `/who/${uid}` },
    // Skip the consent prompt: the console is a first-party client.
    loadExistingGrant: async ({ oidc }) => {
      const grant = new provider.Grant({ clientId: client, accountId: oidc.session?.accountId ?? "" });
      grant.addOIDCScope("openid email groups");
      await grant.save();
      return grant;
    },
  });
  // The provider's deployment warnings do not apply to tests.
  const callback = provider.callback();
  const methods: SecretMethod[] = [];
  server.on("request", async (request, response) => {
    if (request.url === "/token") {
      methods.push(request.headers.authorization ? "client_secret_basic" : "client_secret_post");
      if (registered && methods.at(-1) !== registered) {
        response.writeHead(401, { "content-type": "application/json" }).end('{"error":"invalid_client"}');
        return;
      }
    }
    if (!request.url?.startsWith("/who/")) {
      callback(request, response);
      return;
    }
    if (request.method === "POST") {
      const login = { accountId: new URLSearchParams(await textOf(request)).get("name") ?? "" };
      await provider.interactionFinished(request, response, { login });
      return;
    }
    response.setHeader("content-type", "text/html");
    response.end(
      `<!doctype html><html lang="en"><title>Who</title><main><h1>Who are you?</h1><form method="post">
       <label>Name <input name="name"></label><button>Go on</button></form></main></html>`,
    );
  });
  return {
    issuer,
    client,
    secret,
    methods,
    async [Symbol.asyncDispose]() {
      server.closeAllConnections();
      await new Promise((resolve) => server.close(resolve));
    },
  };
}

/** What a browser does at the provider, from the authorization URL to the redirect that leaves it. */
export async function authorize(start: string, name: string): Promise<URL> {
  const jar = new Map<string, string>();
  let at = new URL(start);
  let post: string | undefined;
  for (let steps = 0; steps < 10 && at.origin === new URL(start).origin; steps++) {
    const response = await fetch(at, {
      redirect: "manual",
      headers: { cookie: [...jar].map((pair) => pair.join("=")).join("; ") },
      ...(post !== undefined && { method: "POST", body: new URLSearchParams({ name: post }) }),
    });
    for (const cookie of response.headers.getSetCookie()) {
      const [key = "", value = ""] = cookie.split(";")[0]?.split("=") ?? [];
      jar.set(key, value);
    }
    const next = response.headers.get("location");
    post = next ? undefined : name;
    if (next) at = new URL(next, at);
  }
  return at;
}

async function textOf(request: IncomingMessage): Promise<string> {
  let text = "";
  for await (const part of request) text += part;
  return text;
}
