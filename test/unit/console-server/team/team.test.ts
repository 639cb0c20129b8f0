/** Tests the team console's sign-in, roles and session expiry against a real OpenID provider. */
import assert from "node:assert/strict";
import { createHook } from "node:async_hooks";
import { once } from "node:events";
import { mkdtempDisposableSync, mkdirSync, mkdtempSync, rmSync, utimesSync, writeFileSync } from "node:fs";
import { createServer, type Server } from "node:http";
import { request } from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { WebSocket } from "ws";
import { roles } from "../../../../src/console-server/roles.ts";
import { roleForEdits, describeChange } from "../../../../src/console-server/permissions.ts";
import { identityFromClaims } from "../../../../src/console-server/team/oidc.ts";
import { hashPassword, PasswordCheck, parseHash } from "../../../../src/console-server/team/passwords.ts";
import { startTeamConsole, type TeamConsole } from "../../../../src/console-server/team/team.ts";
import { parseUsers, roleIn, Users } from "../../../../src/console-server/team/users.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";
import { type Credentials, writeCertificates } from "../../../support/certificates.ts";
import { authorize, type IdentityProvider, identityProvider } from "../../../support/identity-provider.ts";
import { freePort } from "../../../support/team.ts";

const dir = mkdtempSync(join(tmpdir(), "skein-team-"));
const files = join(dir, "files");
const socket = join(dir, "engine.sock");
const users = join(dir, "users.yaml");
const password = "correct horse battery";
const target = { kind: "unix", path: socket } as const;
const clock = new VirtualClock();
const spec = {
  Name: "web",
  Mode: { Replicated: { Replicas: 2 } },
  TaskTemplate: { ContainerSpec: { Image: "a", Env: ["TOKEN=secret"] } },
};
/** The mutating requests that reached the engine, with their bodies. */
const done: { readonly what: string; readonly body: unknown }[] = [];
let engine: Server;
let team: TeamConsole;
let provider: IdentityProvider;
let tls: Credentials;
let hash = "";

const roster = (more = "") =>
  `users:\n${roles.map((role) => `  ${role}: { role: ${role}, password: "${hash}" }\n`).join("")}${more}` +
  `  dora@example.org: { role: operate }\n` +
  `groups: { ops: admin }\n` +
  `oidc: { issuer: "${provider.issuer}", client: ${provider.client}, secret: "${provider.secret}", scope: openid email groups }\n`;

let written = 0;
function writeUsers(text: string): void {
  writeFileSync(users, text);
  // Give each write a distinct mtime, regardless of timestamp granularity.
  utimesSync(users, ++written, written);
}

before(async () => {
  mkdirSync(files);
  for (const name of ["index.html", "page.js", "page.css", "icon.svg", "terminal.html", "terminal.js", "terminal.css"])
    writeFileSync(join(files, name), name);
  ({ server: tls } = await writeCertificates(dir, ["server"], ["127.0.0.1"]));
  engine = createServer(async (incoming, response) => {
    let body = "";
    for await (const part of incoming) body += part;
    if (incoming.method !== "GET")
      done.push({ what: `${incoming.method} ${incoming.url}`, body: body && JSON.parse(body) });
    response.end(JSON.stringify({ ID: "s", Version: { Index: 7 }, Spec: spec }));
  });
  await new Promise<void>((resolve) => engine.listen(socket, resolve));
  // Cheaper scrypt parameters than in production.
  hash = await hashPassword(password, 14, 1);
  const port = await freePort();
  const known = {
    dora: { email: "dora@example.org", email_verified: true },
    liar: { email: "dora@example.org", email_verified: false },
    olga: { groups: ["staff", "ops"] },
    admin: {},
  };
  provider = await identityProvider(known, [`https://127.0.0.1:${port}/signed-in`]);
  writeUsers(roster());
  team = await startTeamConsole({ target, files, host: "127.0.0.1", port, tls, users, clock });
});

after(async () => {
  await team?.[Symbol.asyncDispose]();
  await provider?.[Symbol.asyncDispose]();
  engine.closeAllConnections();
  engine.close();
  rmSync(dir, { recursive: true });
});

interface Sent {
  readonly method?: string;
  readonly headers?: Record<string, string>;
  readonly body?: unknown;
}

interface Reply {
  readonly status: number;
  readonly body: string;
  readonly cookies: readonly string[];
  readonly location: string;
}

function fetchPath(path: string, { method = "GET", headers = {}, body }: Sent = {}): Promise<Reply> {
  const { host, port } = new URL(team.origin);
  const all = { host, ...(body !== undefined && { "content-type": "application/json" }), ...headers };
  return new Promise((resolve, reject) => {
    const sent = request(
      { host: "127.0.0.1", port, path, method, headers: all, setHost: false, rejectUnauthorized: false },
      (response) => {
        let text = "";
        response.on("data", (part) => {
          text += part;
        });
        response.on("end", () =>
          resolve({
            status: response.statusCode ?? 0,
            body: text,
            cookies: response.headers["set-cookie"] ?? [],
            location: response.headers.location ?? "",
          }),
        );
      },
    );
    sent.on("error", reject);
    sent.end(body === undefined ? undefined : JSON.stringify(body));
  });
}

const pairOf = (cookie = "") => cookie.split(";")[0] ?? "";

async function signIn(name: string, given = password): Promise<string> {
  const { body, cookies, status } = await fetchPath("/session", { method: "POST", body: { name, password: given } });
  assert.equal(status, 200, body);
  return pairOf(cookies[0]);
}

/** Performs the browser's part of an OIDC sign-in. */
async function byProvider(name: string): Promise<Reply> {
  const begun = await fetchPath("/sign-in");
  assert.equal(begun.status, 303, begun.body);
  const back = await authorize(begun.location, name);
  return fetchPath(back.pathname + back.search, { headers: { cookie: pairOf(begun.cookies[0]) } });
}

test("the session cookie is host-only, Secure, HttpOnly and unusable from other origins", async () => {
  const { cookies } = await fetchPath("/session", { method: "POST", body: { name: "viewer", password } });
  assert.match(cookies[0] ?? "", /^__Host-skein=[\w-]{43}; Path=\/; Secure; HttpOnly; SameSite=Strict$/);
  const cookie = pairOf(cookies[0]);
  assert.equal((await fetchPath("/api/about")).status, 401);
  assert.deepEqual(JSON.parse((await fetchPath("/api/about", { headers: { cookie } })).body).role, "viewer");
  const foreign: readonly Record<string, string>[] = [
    { cookie, origin: "https://other.example" },
    { cookie, "sec-fetch-site": "same-site", "sec-fetch-mode": "cors", "sec-fetch-dest": "empty" },
    { cookie, host: "other.example" },
  ];
  for (const headers of foreign) {
    assert.equal((await fetchPath("/api/about", { headers })).status, 403, JSON.stringify(headers));
  }
  const form = { cookie, "content-type": "application/x-www-form-urlencoded" };
  assert.equal((await fetchPath("/sign-out", { method: "POST", headers: form, body: {} })).status, 400);
  await fetchPath("/sign-out", { method: "POST", headers: { cookie }, body: {} });
  assert.equal(
    (await fetchPath("/api/about", { headers: { cookie } })).status,
    401,
    "signing out invalidates the cookie",
  );
});

test("every route rejects insufficient roles before contacting the engine", async () => {
  for (const role of roles) {
    const cookie = await signIn(role);
    for (const route of team.routes) {
      if (route.role === "anyone" || roles.indexOf(route.role) <= roles.indexOf(role)) continue;
      done.length = 0;
      const path = route.pattern.replace(/:\w+/g, "x");
      const body = route.method === "POST" ? {} : undefined;
      const { body: message, status } = await fetchPath(path, { method: route.method, body, headers: { cookie } });
      assert.equal(status, 403, `${role}: ${route.pattern}`);
      assert.match(message, new RegExp(`${role} has the role ${role}, but this action requires ${route.role}`));
      assert.deepEqual(done, []);
    }
  }
});

test("the required role depends on the edited fields, for plans and changes alike; changes are audited", async () => {
  const headers = { cookie: await signIn("operate") };
  const edit = (path: readonly string[], from: unknown, to: unknown) => ({
    method: "POST",
    headers,
    body: { act: "edit", edits: [{ path, from, to }] },
  });
  const privileged = edit(["TaskTemplate", "ContainerSpec", "Image"], "a", "b");
  for (const way of ["plan", "apply"]) {
    done.length = 0;
    assert.equal((await fetchPath(`/api/services/web/${way}`, privileged)).status, 403, way);
    // A whole branch that has the number in it is more than the number.
    const branch = edit(["Mode"], spec.Mode, { Global: {} });
    assert.equal((await fetchPath(`/api/services/web/${way}`, branch)).status, 403, way);
    assert.deepEqual(done, []);
  }
  const scaled = edit(["Mode", "Replicated", "Replicas"], 2, 5);
  assert.equal((await fetchPath("/api/services/web/apply", scaled)).status, 200);
  assert.deepEqual(
    done.map(({ what }) => what),
    ["POST /services/s/update?version=7", "POST /skein/v1/events"],
  );
  const change = "Mode.Replicated.Replicas 2 → 5";
  const attributes = { name: "web", by: "operate", from: "127.0.0.1", change };
  assert.deepEqual(done[1]?.body, { type: "service", action: "update", id: "s", attributes });
  assert.ok(!(await fetchPath("/api/services/web", { headers })).body.includes("secret"));
  assert.ok(
    (await fetchPath("/api/services/web", { headers: { cookie: await signIn("admin") } })).body.includes("secret"),
  );
});

test("an operator neither rolls back nor restarts a job with zero replicas", async (t) => {
  const { Mode } = spec;
  t.after(() => Object.assign(spec, { Mode }));
  const statusOf = async (role: "operate" | "admin", act: string) => {
    const request = { method: "POST", headers: { cookie: await signIn(role) }, body: { act } };
    return (await fetchPath("/api/services/web/apply", request)).status;
  };
  for (const TotalCompletions of [0, 1]) {
    Object.assign(spec, { Mode: { ReplicatedJob: { TotalCompletions } } });
    for (const act of ["rollback", "force"]) {
      assert.deepEqual(
        [await statusOf("operate", act), await statusOf("admin", act)],
        [TotalCompletions ? 200 : 403, 200],
      );
    }
  }
});

test("an operator runs a job, unless it has zero replicas like a restore", async (t) => {
  const request = { method: "POST", headers: { cookie: await signIn("operate") }, body: {} };
  const { Mode } = spec;
  t.after(() => Object.assign(spec, { Mode }));
  done.length = 0;
  for (const TotalCompletions of [0, 1]) {
    Object.assign(spec, { Mode: { ReplicatedJob: { TotalCompletions } } });
    assert.equal((await fetchPath("/api/services/web/run", request)).status, TotalCompletions ? 200 : 403);
  }
  assert.deepEqual(
    done.map(({ what }) => what),
    ["POST /skein/v1/jobs/s/run", "POST /skein/v1/events"],
  );
});

test("the required role and the audit description of a change", () => {
  assert.equal(roleForEdits("services", [{ path: ["Mode", "Replicated", "Replicas"] }]), "operate");
  assert.equal(roleForEdits("services", [{ path: ["Name"] }]), "admin");
  assert.equal(roleForEdits("nodes", [{ path: ["Availability"] }]), "operate");
  assert.equal(roleForEdits("nodes", [{ path: ["Availability"] }, { path: ["Role"] }]), "admin");
  const env = { path: ["TaskTemplate", "ContainerSpec", "Env"], from: ["A=secret"], to: ["A=other"] };
  assert.equal(
    describeChange([env, { path: ["Role"], from: "worker", to: "manager" }]),
    "TaskTemplate.ContainerSpec.Env, Role worker → manager",
  );
});

test("CVE-2024-29296: a sign-in with an unknown name hashes the password too, so its duration reveals no names", async () => {
  let hashes = 0;
  const hook = createHook({
    init(_id, type) {
      if (type === "SCRYPTREQUEST") hashes++;
    },
  }).enable();
  try {
    for (const name of ["admin", "unknown", "dora@example.org"]) {
      hashes = 0;
      await fetchPath("/session", { method: "POST", body: { name, password: "wrong wrong wrong" } });
      assert.equal(hashes, 1, name);
    }
  } finally {
    hook.disable();
    clock.advance(10 * 60_000);
  }
});

test("a wrong password is indistinguishable from a wrong name; ten failures block the address", async () => {
  const wrong = (name: string) =>
    fetchPath("/session", { method: "POST", body: { name, password: "wrong wrong wrong" } });
  const [known, unknown] = [await wrong("admin"), await wrong("nobody")];
  assert.deepEqual([known.status, unknown.status], [401, 401]);
  assert.equal(known.body, unknown.body);
  for (const name of ["dora@example.org", "__proto__", "constructor", ""])
    assert.equal((await wrong(name)).status, 401, name);
  for (let n = 0; n < 4; n++) await wrong("admin");
  const late = await fetchPath("/session", { method: "POST", body: { name: "admin", password } });
  assert.equal(late.status, 503, "also with the right one");
  assert.match(late.body, /try again in 10 min/);
  clock.advance(10 * 60_000);
  await signIn("admin");
});

/** Opens a tab's WebSocket. `closed` resolves with its close code. */
async function openTab(cookie: string) {
  const options = { origin: team.origin, headers: { cookie }, rejectUnauthorized: false };
  const tab = new WebSocket(`${team.origin.replace("https", "wss")}/live`, options);
  await once(tab, "open");
  const closed = once(tab, "close").then(([code]) => code);
  const reply = async (message: object) => {
    tab.send(JSON.stringify(message));
    return String((await once(tab, "message"))[0]);
  };
  await reply({ session: "", about: true });
  const act = async () => {
    tab.send(JSON.stringify({ active: true }));
    await reply({ channel: "unknown", open: "" });
  };
  return { closed, reply, act };
}

const statusWith = async (cookie: string) => (await fetchPath("/api/about", { headers: { cookie } })).status;

test("only the user's actions renew a session, up to seven days; its end closes its tabs", async () => {
  const hour = 3_600_000;
  const busy = await signIn("viewer");
  const busyTab = await openTab(busy);
  const idle = await signIn("viewer");
  const idleTab = await openTab(idle);
  for (let n = 0; n < 15; n++) {
    clock.advance(11 * hour);
    await busyTab.act();
    assert.deepEqual([await statusWith(busy), await statusWith(idle)], [200, n === 0 ? 200 : 401]);
  }
  assert.equal(await idleTab.closed, 4401);
  clock.advance(3 * hour);
  assert.equal(await busyTab.closed, 4401);
  assert.equal(await statusWith(busy), 401);
});

test("signing out, a new role and the user's removal close tabs without any time passing", async () => {
  const leaving = await signIn("logs");
  const leavingTab = await openTab(leaving);
  await fetchPath("/sign-out", { method: "POST", headers: { cookie: leaving }, body: {} });
  assert.equal(await leavingTab.closed, 4401);

  const cookie = await signIn("operate");
  const tab = await openTab(cookie);
  const refusal = await tab.reply({ channel: "t", open: "terminal", container: "c" });
  assert.match(refusal, /operate has the role operate, but this action requires admin/);
  writeUsers(roster().replace("role: operate", "role: viewer"));
  assert.equal(await tab.closed, 4409);
  const demoted = await openTab(cookie);
  writeUsers(roster().replace(/ {2}operate:.*\n/, ""));
  assert.equal(await demoted.closed, 4401);
  writeUsers(roster());
  assert.equal(await statusWith(cookie), 401, "the user is back, but the session is not");

  const last = await signIn("admin");
  for (const invalid of ["users: { admin: { role: king } }", ""]) {
    writeUsers(invalid);
    assert.equal(await statusWith(last), 200, "the previous file stays in effect");
  }
  writeUsers("users:\n");
  assert.equal(await statusWith(last), 401, "the last user can be removed too");
  writeUsers(roster());
});

test("with OIDC, only a verified address or a group grants a role", async () => {
  const roleOf = async ({ cookies }: Reply) => {
    const cookie = pairOf(cookies.find((one) => /^__Host-skein=/.test(one)));
    return JSON.parse((await fetchPath("/api/about", { headers: { cookie } })).body).role;
  };
  const dora = await byProvider("dora");
  assert.deepEqual([dora.status, dora.location], [303, "/"]);
  assert.equal(await roleOf(dora), "operate");
  assert.equal(await roleOf(await byProvider("olga")), "admin");
  for (const name of ["liar", "admin"]) {
    const refused = await byProvider(name);
    assert.equal(refused.cookies.length, 0, name);
  }
});

test("an OIDC callback works only once, and only in the browser that started the sign-in", async () => {
  const begun = await fetchPath("/sign-in");
  const url = new URL(begun.location);
  assert.equal(url.searchParams.get("code_challenge_method"), "S256");
  assert.match(begun.cookies[0] ?? "", /^__Host-skein-signing-in=.*HttpOnly; SameSite=Lax; Max-Age=600$/);
  const ticket = pairOf(begun.cookies[0]);
  const state = url.searchParams.get("state");
  for (const [query, cookie, why] of [
    [`code=x&state=${state}`, "", undefined],
    ["code=x&state=other", ticket, /did not sign you in/],
    [`code=x&state=${state}`, ticket, /another browser/],
  ] as const) {
    const answer = await fetchPath(`/signed-in?${query}`, { headers: { cookie } });
    assert.deepEqual([answer.status, answer.location, answer.cookies], [303, "/", []]);
    if (why) assert.match(JSON.parse((await fetchPath("/session", { headers: { cookie } })).body).why, why);
  }
});

test("user-editable claims grant no role", () => {
  const identity = identityFromClaims({ sub: "17", preferred_username: "admin", email: "dora@example.org" }, "groups");
  assert.deepEqual(identity, { by: "oidc", name: "admin (17)", names: ["17"], groups: [] });
  const file = parseUsers(roster(), "users.yaml");
  assert.equal(
    roleIn(file, { by: "oidc", name: "admin", names: ["admin"], groups: ["constructor"] }),
    undefined,
    "a local account",
  );
  assert.equal(roleIn(file, { by: "password", name: "dora@example.org", hash: "" }), undefined);
});

test("an invalid users file is rejected with the path of the error", () => {
  for (const [text, why] of [
    ["users: { a: { role: root } }", /users\.a\.role/],
    ["users: { a: { role: admin, password: plain } }", /users\.a\.password: .*skein console password/],
    ["users: { a: { role: admin } }", /no user can sign in/],
    ["", /no user can sign in/],
    ["people: {}", /people/],
    ["users: [", /users.yaml/],
    ["oidc: { issuer: 'ftp://x', client: a }", /oidc\.issuer/],
  ] as const) {
    assert.throws(() => parseUsers(text, "users.yaml"), why, text);
  }
});

test("password hashing with scrypt enforces its limits", async () => {
  await assert.rejects(hashPassword("short"), /at least 12/);
  const check = new PasswordCheck();
  assert.match(await hashPassword(password), /^\$scrypt\$ln=16,r=8,p=2\$/);
  assert.ok(await check.verify(password, hash, ""));
  assert.ok(!(await check.verify(`${password} `, hash, "")));
  assert.ok(!(await check.verify(password, undefined, hash)));
  assert.equal(parseHash(hash.replace("ln=14", "ln=30")), undefined, "a hash cannot demand unbounded memory");
  assert.equal(parseHash(hash.replace("ln=14", "ln=1")), undefined);
  const many = await Promise.allSettled(Array.from({ length: 20 }, () => check.verify("x", undefined, hash)));
  assert.ok(
    many.some(({ status }) => status === "rejected"),
    "the queue is bounded",
  );
});

test("without TLS only loopback is allowed, and a wildcard listener requires --address", async () => {
  const options = { target, files, users, port: 0 };
  await assert.rejects(startTeamConsole({ ...options, host: "0.0.0.0" }), /without TLS .* loopback only/);
  await assert.rejects(startTeamConsole({ ...options, host: "0.0.0.0", tls }), /--address/);
  for (const address of ["http://console.example.org", "https://a/b", "console.example.org", "https://u@a"]) {
    await assert.rejects(startTeamConsole({ ...options, host: "127.0.0.1", address }), /--address/, address);
  }
  await using proxied = await startTeamConsole({
    ...options,
    host: "127.0.0.1",
    address: "https://console.example.org",
  });
  assert.equal(proxied.origin, "https://console.example.org");
});

test("the users file accepts viewer and admin as well as look and own", () => {
  const roleOf = (name: string) => {
    const file = parseUsers(
      `users: { a: { role: ${name}, password: "${hash}" } }\ngroups: { g: ${name} }`,
      "users.yaml",
    );
    assert.equal(file.groups.g, file.users.a?.role);
    return roleIn(file, { by: "password", name: "a", hash });
  };
  assert.deepEqual(["viewer", "look", "admin", "own"].map(roleOf), ["viewer", "viewer", "admin", "admin"]);
  assert.throws(() => roleOf("root"), /users\.a\.role: expected one of viewer, logs, operate, admin/);
});

test("a session has no role once its user's password has changed", () => {
  const file = parseUsers(`users: { a: { role: admin, password: "${hash}" } }`, "users.yaml");
  assert.equal(roleIn(file, { by: "password", name: "a", hash }), "admin");
  assert.equal(roleIn(file, { by: "password", name: "a", hash: "an earlier hash" }), undefined);
});

test("an invalid users file still removes the users whom it no longer names", () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), "skein-users-"));
  const path = join(dir.path, "users.yaml");
  const entry = (name: string, role: string) => `  ${name}: { role: ${role}, password: "${hash}" }\n`;
  writeFileSync(path, `users:\n${entry("ann", "admin")}${entry("bob", "admin")}`);
  const users = new Users(path, () => {});
  writeFileSync(path, "");
  assert.deepEqual(Object.keys(users.file.users), ["ann", "bob"]);
  writeFileSync(path, `users:\n#${entry("ann", "admin")}${entry("bob", "admin")}${entry("anna", "viwer")}`);
  assert.deepEqual(Object.keys(users.file.users), ["bob"]);
});
