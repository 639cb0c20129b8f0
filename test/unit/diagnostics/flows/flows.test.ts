/** The flow log's limits, storage, sums and suggestions. */
import assert from "node:assert/strict";
import { mkdtempSync, readdirSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { parse } from "yaml";
import { nullLogger } from "../../../../src/base/log.ts";
import { type Flow, type FlowParty, type FlowReport, partyName, portName } from "../../../../src/base/policy/flows.ts";
import { STACK_LABEL } from "../../../../src/base/policy/identity.ts";
import { suggestionText } from "../../../../src/cli/policy-suggest.ts";
import { FlowDay, MAX_FLOWS, MAX_FLOWS_PER_CALLER, MAX_PORTS } from "../../../../src/diagnostics/flows/day.ts";
import { FlowStore } from "../../../../src/diagnostics/flows/store.ts";
import { suggestPolicy } from "../../../../src/diagnostics/flows/suggest.ts";
import { FlowSum } from "../../../../src/diagnostics/flows/sum.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";
import { Lookups } from "../../../../src/network/flows/lookups.ts";
import { serviceSubject } from "../../../../src/base/policy/verdict.ts";

const DAY_MS = 86_400_000;
const service = (name: string, stack = "shop"): FlowParty => ({ kind: "service", name: `${stack}_${name}`, stack });
const address = (name: string): FlowParty => ({ kind: "address", name });
const [api, db, proxy] = [service("api"), service("db"), service("proxy")];
const flow = (caller: FlowParty, callee: FlowParty, port: number, more: Partial<Flow> = {}): Flow => ({
  caller,
  callee,
  port,
  network: "app",
  protocol: "tcp",
  verdict: "allowed",
  label: "",
  count: 1,
  first: 1,
  last: 2,
  ...more,
});
const batch = (...samples: Flow[]) => ({ samples, lost: 0, recorded: [] });
const range = (count: number) => Array.from({ length: count }, (_, index) => index + 1);
const newDay = () => new FlowDay({ flows: [], periods: [], lost: 0, lostAt: 0 });
const total = ({ flows, lost }: Pick<FlowReport, "flows" | "lost">) =>
  flows.reduce((sum, { count }) => sum + count, lost);

test("a scan of ports, addresses or forged sources is summed, and leaves room for other flows", () => {
  const day = newDay();
  const refused = { verdict: "refused" } as const;
  const scans = [
    range(5_000).map((port) => flow(proxy, db, port, refused)),
    range(5_000).map((at) => flow(proxy, address(`10.1.${at >> 8}.${at & 255}`), 22, refused)),
    range(5_000).map((at) => flow(address(`10.2.${at >> 8}.${at & 255}`), db, 5432, refused)),
  ];
  const sizes = scans.map((samples) => day.add(batch(...samples), 1) && day.content().flows.length);
  assert.deepEqual(sizes, [MAX_PORTS + 1, MAX_FLOWS_PER_CALLER + 1, 2 * MAX_FLOWS_PER_CALLER + 2]);
  assert.equal(day.add(batch(flow(proxy, api, 80)), 2), true);
  assert.equal(day.content().flows.at(-1)?.port, 80);
  assert.deepEqual([total(day.content()), day.content().lost], [15_001, 0]);
});

test("a full day counts new flows as lost, and still counts the known ones", () => {
  const day = newDay();
  day.add(batch(...range(MAX_FLOWS + 10).map((at) => flow(service(`s${at}`), db, 80))), 1);
  day.add(batch(flow(service("s1"), db, 80)), 2);
  const { flows, lost, lostAt } = day.content();
  assert.deepEqual([flows.length, lost, lostAt, flows[0]?.count], [MAX_FLOWS, 10, 1, 2]);
  assert.ok(JSON.stringify(flows).length < 1.5e6);
});

function storeIn(t: TestContext) {
  const dir = mkdtempSync(join(tmpdir(), "skein-flows-"));
  t.after(() => rmSync(dir, { recursive: true }));
  const time = { now: Date.UTC(2027, 0, 1, 12) };
  const virtual = new VirtualClock();
  const clock = {
    now: () => time.now,
    steady: () => 0,
    after: virtual.after.bind(virtual),
    every: virtual.every.bind(virtual),
  };
  const counts = async (store: FlowStore) => (await Array.fromAsync(store.days())).map(total);
  return { dir, time, counts, open: (at = dir) => new FlowStore(at, clock, nullLogger) };
}

test("the store continues a day after a restart, and forgets it after seven more", async (t) => {
  const { dir, time, counts, open } = storeIn(t);
  for (const day of range(9)) {
    for (const store of [open(), open()]) {
      await store.add(batch(flow(api, db, 5432, { count: day })));
      await store.flush();
    }
    time.now += DAY_MS;
  }
  assert.deepEqual(await counts(open()), [6, 8, 10, 12, 14, 16, 18]);
  assert.equal(readdirSync(dir).length, 7);
  assert.equal(statSync(join(dir, "2027-01-09.json")).mode & 0o777, 0o600);
  time.now += 7 * DAY_MS;
  assert.deepEqual([await counts(open()), readdirSync(dir)], [[], []]);
});

test("a damaged file or an unknown entry costs only itself, and a failed write is reported", async (t) => {
  const { dir, counts, open } = storeIn(t);
  writeFileSync(join(dir, "2026-12-30.json"), '{"flows":[');
  const flows = [flow(api, db, 1), { ...flow(api, db, 2), verdict: "later" }];
  writeFileSync(join(dir, "2026-12-31.json"), JSON.stringify({ flows, periods: [], lost: 0, lostAt: 0 }));
  assert.deepEqual(await counts(open()), [0, 1]);
  const store = open(join(dir, "2026-12-30.json", "below"));
  await store.add(batch(flow(api, db, 1)));
  await store.flush();
  assert.match(store.problem ?? "", /^failed to store the flow log/);
  assert.deepEqual(await counts(store), [1]);
});

test("nodes are summed, and the callee's record of a connection replaces the caller's", () => {
  const sum = new FlowSum();
  const sent = { verdict: "sent", count: 9 } as const;
  sum.add({ flows: [flow(api, db, 1, sent), flow(api, db, 2, sent), flow(proxy, api, 80)], periods: [], lost: 1 });
  sum.add({
    flows: [flow(api, db, 1, { verdict: "refused" }), flow(proxy, api, 80, { last: 5 })],
    periods: [],
    lost: 2,
  });
  const { flows, lost } = sum.report("swarm", []);
  assert.deepEqual(
    flows.map((one) => `${partyName(one.callee)} ${portName(one)} ${one.verdict} ${one.count}`),
    ["shop_api 80/tcp allowed 2", "shop_db 1/tcp refused 1", "shop_db 2/tcp sent 9"],
  );
  assert.equal(lost, 3);
});

function suggested(flows: Flow[], labels: Record<string, string> = {}, directions: ("from" | "to")[] = ["from", "to"]) {
  const periods = directions.map((direction) => ({ service: "shop_db", direction, first: 0, last: 7_200_000 }));
  const own = { name: "shop_db", labels: { [STACK_LABEL]: "shop", ...labels } };
  const suggestion = suggestPolicy("shop", [own], { scope: "swarm", flows, periods, lost: 0, warnings: [] });
  const [one] = suggestion.services;
  assert.ok(one);
  return { ...one, suggestion };
}
const outside = { network: "" };

test("suggest names each kind of caller, and extends the current labels", () => {
  const callers: FlowParty[] = [
    api,
    db,
    service("prometheus", "monitoring"),
    { kind: "service", name: "solo", stack: "" },
  ];
  const flows = [...callers, { kind: "container", name: "backup" } as const].map((caller) => flow(caller, db, 5432));
  const current = {
    "skein.policy.5432.from": "worker",
    "skein.policy.from": "monitoring/*",
    "skein.policy.443.to": "none",
  };
  const { labels, notes } = suggested(
    [...flows, flow(db, { kind: "name", name: "s3.example.com" }, 443, outside)],
    current,
  );
  assert.deepEqual(labels, {
    "skein.policy.5432.from": "/solo, api, container:backup, db, worker",
    "skein.policy.from": "monitoring/*",
    "skein.policy.443.to": "s3.example.com",
  });
  assert.deepEqual(notes, []);
});

test("suggest opens nothing for refused flows, scans, ping and nameless callers, and says so", () => {
  const { labels, notes } = suggested([
    flow(proxy, db, 22, { verdict: "refused" }),
    ...[flow(api, db, 0, { count: 900 }), flow(api, db, 23), flow(api, db, 5432, { count: 2 })],
    flow(service("probe"), db, 0, { protocol: "ping" }),
    flow(address("10.0.1.9"), db, 5432),
  ]);
  assert.deepEqual(labels, { "skein.policy.5432.from": "api", "skein.policy.to": "none" });
  assert.equal(notes.length, 4);
  for (const reason of [/22.* already refused/, /more than 64 ports/, /ping from shop_probe/, /only \* matches/]) {
    assert.match(notes.join("\n"), reason);
  }
});

test("suggest closes only the directions that were recorded", () => {
  assert.deepEqual(suggested([], {}, ["from"]).labels, { "skein.policy.from": "none" });
  assert.deepEqual(suggested([flow(api, db, 80, { verdict: "sent" })], {}, []).labels, {});
});

test("suggest adds a name that internet did not cover", () => {
  const intranet = flow(db, { kind: "name", name: "git.corp.example" }, 22, { ...outside, verdict: "audited" });
  const { labels } = suggested(
    [intranet, flow(db, address("192.0.2.1"), 80, outside)],
    { "skein.policy.to": "internet" },
    ["to"],
  );
  assert.deepEqual(labels, { "skein.policy.22.to": "git.corp.example", "skein.policy.to": "internet" });
});

test("the suggested file states its period, and recorded text cannot add to it", () => {
  const { suggestion } = suggested([flow(db, { kind: "name", name: "x\nimage: evil" }, 80, outside)]);
  const text = suggestionText(suggestion, "3.10", "audit");
  assert.match(text, /observed from 1970-01-01T00:00:00Z to 1970-01-01T02:00:00Z \(2 h\)/);
  const labels = { "skein.policy.from": "none", "skein.policy.to": "none", "skein.policy.mode": "audit" };
  assert.deepEqual(parse(text), { version: "3.10", services: { db: { deploy: { labels } } } });
});

test("suggest allows the lookups of audit mode that have no address, and marks an address without a name", () => {
  const lookups = new Lookups();
  const audited = serviceSubject("shop_db", { [STACK_LABEL]: "shop", "skein.policy.mode": "audit" });
  for (const name of ["_db._tcp.example.com", "txt.example.com", "missing.example.com"])
    lookups.add(audited, {
      sandboxId: "a",
      name,
      verdict: "allowed",
      addresses: [],
      isUnknown: name.startsWith("missing"),
    });
  const recorded = lookups.take().samples.map((sample) => ({ ...sample, first: 1, last: 2 }));
  const older = flow(db, address("192.168.1.9"), 5432, { ...outside, count: 0 });
  const { labels, notes, caveats } = suggested(
    [...recorded, older, flow(db, address("192.168.1.8"), 5432, outside)],
    {},
    ["to"],
  );
  assert.deepEqual(labels, {
    "skein.policy.53/udp.to": "_db._tcp.example.com",
    "skein.policy.5432.to": "192.168.1.8, 192.168.1.9",
  });
  assert.match(`${caveats}`, /^no lookup of 192\.168\.1\.8 was recorded[^,]*, list that name instead$/);
  assert.deepEqual(notes.slice(1), [
    "not allowed: dns to txt.example.com, which was looked up but not connected to",
    "no lookup of 192.168.1.9 was recorded: if the application resolves a name to it, list that name instead",
  ]);
});
