/** The pure parts of the resolver process and of the daemon's side of it. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { decode, encode } from "dns-packet";
import { INHERITED_LIFETIME_MS, InheritedRecords } from "../../../../../src/network/dns/inherited-records.ts";
import { type DesiredDns, UpdateFeed } from "../../../../../src/network/dns/process/feed.ts";
import {
  CONFIRM_TIMEOUT_MS,
  MAX_QUEUED,
  MAX_UNACKNOWLEDGED,
  NameFilter,
} from "../../../../../src/network/dns/process/name-filter.ts";
import type { LookupBatch, NameRules, SandboxConfig } from "../../../../../src/network/dns/process/protocol.ts";
import { RecordReplica } from "../../../../../src/network/dns/process/replica.ts";
import { type DnsParticipant, DnsRecords } from "../../../../../src/network/dns/records.ts";
import { NXDOMAIN, rcodeOf } from "../../../../../src/network/dns/resolver/wire.ts";
import { LearnedAddresses } from "../../../../../src/network/policy/learned.ts";
import { random } from "../../../../support/random.ts";
import { VirtualClock } from "../../../../support/virtual-clock.ts";

const task = (n: number, owner = "other"): DnsParticipant => ({
  endpointId: `e${n}`,
  name: `web.${n}`,
  aliases: [],
  address: `10.0.0.${n}`,
  address6: "",
  draining: false,
  service: { id: "s", name: "web", vip: "10.0.0.250", aliases: [] },
  owner,
  local: owner === "",
});
const nothing: DesiredDns = {
  sandboxes: new Map(),
  networks: new Map(),
  stacks: new Map(),
  servicePorts: [],
  confirmed: [],
};

test("after any sequence of updates the replica resolves what the daemon would", () => {
  const below = random(1);
  const [feed, replica] = [new UpdateFeed(), new RecordReplica()];
  const all = Array.from({ length: 12 }, (_, n) => task(n, n % 3 === 0 ? "" : "other"));
  const ports = [{ name: "", protocol: "tcp", targetPort: 80, publishedPort: 8080 }] as const;
  for (let round = 0; round < 200; round++) {
    const participants = all.filter(() => below(10) < 7).sort(() => (below(10) === 0 ? -1 : 1));
    const networks = new Map(below(10) === 0 ? [] : [["n", { name: "net", participants }]]);
    const next = feed.next({ ...nothing, networks, servicePorts: [["s", ports]] });
    replica.apply(JSON.parse(JSON.stringify(next?.update)));
    const expected = new DnsRecords({ name: "net", ingress: false }, () => ports).follow(participants);
    const seen = (records: DnsRecords | undefined) =>
      records && [
        records.lookup("tasks.web"),
        records.lookup("web"),
        records.reverse("10.0.0.4"),
        records.srv("_80._tcp.web"),
      ];
    assert.deepEqual(seen(replica.recordsOf("n")), networks.size > 0 ? seen(expected) : undefined);
    assert.equal(
      replica.remote()[0]?.[1].length ?? 0,
      networks.size * participants.filter(({ local }) => !local).length,
    );
  }
});

test("an update holds only what changed, and descriptors only for new sockets", () => {
  const feed = new UpdateFeed();
  const ports = { udp: 1, tcp: 2 };
  const config: SandboxConfig = { id: "a", ports, networks: [], upstreams: [], ndots: 0, pin: "", stateFile: "" };
  const served = { config, sockets: { udp: 5, tcp: 6, ports }, namespace: 7 };
  const sandboxes = new Map([["a", served]]);
  const participants = [task(1), task(2)];
  const networks = new Map([["n", { name: "net", participants }]]);
  const next = () => feed.next({ ...nothing, sandboxes, networks });
  assert.deepEqual(next()?.descriptors, [5, 6, 7]);
  assert.equal(next(), undefined);
  networks.set("n", { name: "net", participants: [...participants, task(3)] });
  sandboxes.set("a", { ...served, config: { ...config, ndots: 1 } });
  const { update, descriptors } = next() ?? assert.fail();
  assert.deepEqual([update.networks[0]?.came.length, update.changed.length, descriptors], [1, 1, []]);
  sandboxes.set("a", { ...served, sockets: { udp: 8, tcp: 9, ports } });
  assert.deepEqual(next()?.descriptors, [8, 9, 7]);
  sandboxes.clear();
  assert.deepEqual(next()?.update.closed, ["a"]);
});

function filtering(more: Partial<NameRules> = {}) {
  const clock = new VirtualClock();
  const filter = new NameFilter(clock);
  const rules = { service: "web", patterns: ["*.example.com"], allowsAll: false, audit: false, learns: true, ...more };
  const batches: (LookupBatch & { batch: number })[] = [];
  const ask = (name: string) => {
    const query = encode({ type: "query", questions: [{ name, type: "A" }] });
    const result: { response?: Buffer; isForwarded?: true } = {};
    const upstream = async () => {
      result.isForwarded = true;
      return encode({ ...decode(query), type: "response", answers: [{ type: "A", name, data: "192.0.2.1" }] });
    };
    void filter.forward("a", rules, query, upstream).then((response) => {
      result.response = response;
    });
    return result;
  };
  const connect = () => filter.connect((batch, lookups) => batches.push({ batch, ...lookups }));
  return { clock, filter, batches, ask, connect };
}

test("refused names and confirmed addresses need no daemon", async () => {
  const { clock, filter, ask } = filtering();
  filter.confirmed = new Set(["web a.example.com 192.0.2.1"]);
  const [refused, known] = [ask("other.org"), ask("a.example.com")];
  await clock.advanceAsync(0);
  assert.deepEqual([refused.response && rcodeOf(refused.response), refused.isForwarded], [NXDOMAIN, undefined]);
  assert.ok(known.response && known.isForwarded);
});

test("a new address waits for the daemon, but not beyond the timeout, and is reported again to the next daemon", async () => {
  const { clock, filter, batches, ask, connect } = filtering();
  connect();
  const [first, second] = [ask("a.example.com"), ask("b.example.com")];
  await clock.advanceAsync(CONFIRM_TIMEOUT_MS - 1);
  assert.ok(!first.response && !second.response);
  filter.acknowledge(batches[0]?.batch ?? 0);
  await clock.advanceAsync(0);
  assert.ok(first.response && !second.response);
  await clock.advanceAsync(1);
  assert.ok(second.response && !filter.isFlushed);
  filter.connect(undefined);
  connect();
  assert.deepEqual(
    batches.at(-1)?.lookups.map(({ name, learner }) => [name, learner]),
    [["b.example.com", "web"]],
  );
});

test("responses that a container could forge teach nothing, and audit mode learns every name without waiting", async () => {
  for (const [rules, name, verdict, learner] of [
    [{ learns: false }, "a.example.com", "allowed", undefined],
    [{ audit: true }, "other.org", "audited", "web"],
    [{ allowsAll: true }, "other.org", "allowed", undefined],
  ] as const) {
    const { clock, batches, ask, connect } = filtering(rules);
    connect();
    const result = ask(name);
    await clock.advanceAsync(0);
    assert.ok(result.response && result.isForwarded);
    assert.deepEqual([batches[0]?.lookups[0]?.verdict, batches[0]?.lookups[0]?.learner], [verdict, learner]);
  }
});

test("reports for a frozen daemon are bounded, count what is lost, and keep room for new addresses", async () => {
  const { clock, filter, batches, ask, connect } = filtering();
  connect();
  for (let n = 0; n < MAX_UNACKNOWLEDGED + MAX_QUEUED + 3; n++) ask(`${n}.org`);
  ask(`${MAX_UNACKNOWLEDGED}.org`);
  ask("a.example.com");
  await clock.advanceAsync(0);
  assert.equal(batches.length, MAX_UNACKNOWLEDGED);
  filter.acknowledge(1);
  const { lookups, lost } = batches.at(-1) ?? assert.fail();
  assert.deepEqual(
    [lookups.length, lost, lookups.at(-2)?.count, lookups.at(-1)?.name],
    [MAX_QUEUED + 1, 3, 2, "a.example.com"],
  );
});

test("the confirmation of an address is withdrawn before the address expires", async () => {
  const clock = new VirtualClock();
  const states: string[] = [];
  const learned = new LearnedAddresses(
    clock,
    [{ service: "web", name: "a.org", address: "192.0.2.1" }],
    { tasksOf: () => [], connections: async () => new Set() },
    () => {
      states.push(`${learned.lasting().length} of ${learned.all().length}`);
    },
  );
  assert.equal(learned.lasting().length, 1);
  await clock.advanceAsync(3_600_000);
  assert.deepEqual([...new Set(states)], ["0 of 1", "0 of 0"]);
});

test("inherited records last until gossip has them, their node has synced, or gossip has run for a minute", async () => {
  const clock = new VirtualClock();
  const changed: string[] = [];
  const state: { gossip?: { synced(peer: string): boolean } } = {};
  const inherited = new InheritedRecords({
    clock,
    gossip: () => state.gossip,
    known: () => [task(1)],
    changed: (networkId) => changed.push(networkId),
  });
  const names = (...current: DnsParticipant[]) => inherited.added("n", current).map(({ name }) => name);
  inherited.set("n", [task(1), task(2), task(3, "synced"), task(4, "gone")]);
  await clock.advanceAsync(2 * INHERITED_LIFETIME_MS);
  assert.deepEqual(names(task(2)), ["web.3", "web.4", "web.2"]);
  state.gossip = { synced: (peer) => peer === "synced" };
  await clock.advanceAsync(INHERITED_LIFETIME_MS - 1);
  assert.deepEqual([names(), changed], [["web.4"], ["n"]]);
  await clock.advanceAsync(1);
  assert.deepEqual([names(), changed], [[], ["n", "n"]]);
});
