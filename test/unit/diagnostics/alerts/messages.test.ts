/** What receivers of alerts get over HTTP, and what is refused as a receiver. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { type TestContext, test } from "node:test";
import * as z from "zod";
import { useResolver } from "../../../../src/base/http/resolver.ts";
import { systemClock } from "../../../../src/base/time/clock.ts";
import { VirtualClock } from "../../../../src/base/time/virtual-clock.ts";
import { alertReport, alertRequest, messageWith, testMessage } from "../../../../src/diagnostics/alerts/messages.ts";
import { postAlert } from "../../../../src/diagnostics/alerts/post.ts";
import { addReceiver, listReceivers, removeReceiver } from "../../../../src/diagnostics/alerts/receivers.ts";
import { aboutService, finding } from "../../../../src/diagnostics/health/findings.ts";
import { type AlertMessage, type AlertReceiver, messageFormats } from "../../../../src/swarm/alert-records.ts";
import { swarmOf } from "../../swarm/support/changes.ts";

const sender = { swarm: "swarm-id", manager: "manager-1" };

async function mock(t: TestContext, respond: (response: ServerResponse) => void = (response) => response.end("ok")) {
  const requests: { method?: string; url?: string; type?: string; auth?: string; body: string }[] = [];
  const server = createServer(async (request, response) => {
    const { method, url, headers } = request;
    requests.push({
      method,
      url,
      type: headers["content-type"],
      auth: headers.authorization,
      body: await text(request),
    });
    respond(response);
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close().closeAllConnections());
  const host = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const send = (format: AlertReceiver["format"], message: AlertMessage, clock = systemClock) =>
    postAlert(clock, alertRequest({ id: "id", format, url: `http://me:pw@${host}/base/topic?a=1` }, message, sender));
  return { requests, send, server };
}

const bytes = (most: number) => z.string().refine((value) => value !== "" && Buffer.byteLength(value) <= most);
/** The path and the body that each service documents. */
const documented = {
  json: ["/base/topic?a=1", z.object({ text: z.string(), swarm: z.literal("swarm-id"), problems: z.array(z.any()) })],
  slack: [
    "/base/topic?a=1",
    z.strictObject({ text: bytes(4000).refine((value) => !/[<>]|&(?!amp;|[lg]t;)/.test(value)) }),
  ],
  discord: [
    "/base/topic?a=1&wait=true",
    z.strictObject({ content: bytes(2000), allowed_mentions: z.object({ parse: z.tuple([]) }), flags: z.literal(4) }),
  ],
  ntfy: [
    "/base/?a=1",
    z.strictObject({ topic: z.literal("topic"), title: bytes(1024), message: bytes(4096), priority: z.int().max(5) }),
  ],
} as const;

const crash = (name: string) =>
  finding("service-tasks", aboutService("id", name), {
    what: "does not run",
    why: "task: non-zero exit (1): FATAL password hunter2 was rejected: connection refused",
  });

for (const format of messageFormats) {
  test(`${format}: messages have the documented form and size, no container output and no mention`, async (t) => {
    const { requests, send } = await mock(t);
    const hostile = `<!channel> @everyone <@123> & ${"😀<".repeat(300)}\nERROR forged`;
    const effects = Array.from({ length: 10 }, (_, at) => alertReport(crash(`shop_service${at}`), crash("db")));
    const many = Array.from({ length: 500 }, () => alertReport(crash(hostile)));
    const messages = [messageWith([alertReport(crash("db")), ...effects], []), messageWith(many, many), testMessage];
    for (const message of messages) assert.equal(await send(format, message), undefined);
    const [path, schema] = documented[format];
    for (const { body, ...request } of requests) {
      assert.deepEqual(request, { method: "POST", url: path, type: "application/json", auth: "Basic bWU6cHc=" });
      schema.parse(JSON.parse(body));
      assert.doesNotMatch(body, /hunter2|redacted|@everyone|<[!@]|\\ud83d|[^\\]\\nERROR forged/);
    }
    const [first = "", second = "", third = ""] = requests.map(({ body }) => body);
    assert.ok(first.includes("service db: does not run (task: non-zero exit (1); connection refused). See `docker"));
    assert.ok(first.includes("Because of db, service shop_service9: does not run"));
    assert.match(second, /And \d+ more; run `skein doctor`/);
    assert.match(third, /This is a test/);
  });
}

test("a heartbeat is a GET without a body", async (t) => {
  const { requests, send } = await mock(t);
  assert.equal(await send("heartbeat", testMessage), undefined);
  assert.deepEqual([requests[0]?.method, requests[0]?.body], ["GET", ""]);
});

test("a receiver is reached at its next address, as a registry is", async (t) => {
  const { requests, server } = await mock(t);
  using _ = useResolver(async () => ["127.0.0.2", "127.0.0.1"].map((address) => ({ address, family: 4 })));
  const url = `http://chat.test:${(server.address() as AddressInfo).port}/`;
  assert.equal(
    await postAlert(systemClock, alertRequest({ id: "id", format: "json", url }, testMessage, sender)),
    undefined,
  );
  assert.equal(requests.length, 1);
});

test("failures name neither the URL nor the response, and redirects are not followed", async (t) => {
  const limited = await mock(t, (response) => response.writeHead(429, { "Retry-After": "7" }).end("secret"));
  assert.deepEqual(await limited.send("json", testMessage), { error: "HTTP status 429", retryAfterMs: 7000 });
  const moved = await mock(t, (response) => response.writeHead(307, { Location: "/other" }).end());
  assert.deepEqual([(await moved.send("json", testMessage))?.error, moved.requests.length], ["HTTP status 307", 1]);
  const clock = new VirtualClock();
  const hanging = await mock(t, () => clock.advance(10_000));
  assert.deepEqual(await hanging.send("json", testMessage, clock), { error: "no response in 10 s" });
  await once(moved.server.close(), "close");
  assert.deepEqual(await moved.send("json", testMessage), { error: "ECONNREFUSED" });
});

test("receivers are validated, stored as internal secrets, and listed without their URLs", async (t) => {
  const { control } = await swarmOf(t, []);
  const add = (url: string, format = "") => addReceiver(control, url, format);
  for (const url of ["", "hooks.slack.com/secret", "file:///secret", `https://a.example/${"secret".repeat(1000)}`])
    await assert.rejects(add(url), /^(?!.*secret).*must start with https/);
  await assert.rejects(add("https://a.example/", "mail"), /the format must be one of/);
  await assert.rejects(add("https://ntfy.sh/"), /must end with its topic/);
  const hosts = ["hooks.slack.com", "discord.com", "ntfy.sh", "constructor"];
  const added = [];
  for (const host of [...hosts, ...hosts]) added.push(await add(`https://user:secret@${host}/secret`));
  assert.deepEqual(
    added.slice(0, 4).map(({ format }) => format),
    ["slack", "discord", "ntfy", "json"],
  );
  assert.deepEqual([listReceivers(control).length, control.secrets()], [4, []]);
  assert.doesNotMatch(JSON.stringify(listReceivers(control)), /secret/);
  await removeReceiver(control, added[0]?.id ?? "");
  await assert.rejects(removeReceiver(control, added[0]?.id ?? ""), /no receiver of alerts has this ID/);
  for (let at = 3; at < 16; at++) await add(`https://a.example/${at}`);
  await assert.rejects(add("https://a.example/17"), /at most 16/);
});
