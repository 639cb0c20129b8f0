/** The lookup of a domain, with name servers on loopback. */
import assert from "node:assert/strict";
import { createSocket } from "node:dgram";
import { Resolver } from "node:dns/promises";
import { once } from "node:events";
import { type TestContext, test } from "node:test";
import { type Answer, AUTHORITATIVE_ANSWER, decode, encode, type Packet, type Question } from "dns-packet";
import { publishedAddresses } from "../../../../src/swarm/https/zone-lookup.ts";

const NXDOMAIN = 3;
const REFUSED = 5;
const a = (name: string, data: string): Answer => ({ type: "A", name, data });
const ns = (name: string, data: string): Answer => ({ type: "NS", name, data });
const delegation = [ns("shop.test", "ns1.dns.test"), ns("shop.test", "ns2.dns.test")];

function answerFrom(records: readonly Answer[], { name, type }: Question, flags: number): Packet {
  const named = records.filter((record) => record.name === name.toLowerCase());
  const answers = named.filter((record) => [type, "CNAME"].includes(record.type));
  return { flags: flags | (named.length > 0 ? 0 : NXDOMAIN), answers };
}

/** A resolver that knows only what it has cached, the server of `test`, and the two of `shop.test`. */
async function nameServers(t: TestContext) {
  let port = 0;
  const serve = async (address: string, respond: (question: Question) => Packet) => {
    const socket = createSocket("udp4", (query, from) => {
      const { id, questions = [] } = decode(query);
      const response = { id, type: "response" as const, questions, ...respond(questions[0] ?? assert.fail()) };
      socket.send(encode(response), from.port, from.address);
    });
    await once(socket.bind(port, address), "listening");
    port = socket.address().port;
    t.after(() => socket.close());
  };
  const state = {
    cached: [
      ...[ns("test", "top.dns.test"), ...delegation],
      ...[a("top.dns.test", "127.85.0.2"), a("ns1.dns.test", "127.85.0.3"), a("ns2.dns.test", "127.85.0.4")],
    ],
    askedResolver: [] as string[],
    primary: [] as Answer[],
    secondary: undefined as Answer[] | undefined,
    isRefusing: false,
  };
  const zone = (records: Answer[], question: Question) =>
    state.isRefusing ? { flags: REFUSED } : answerFrom(records, question, AUTHORITATIVE_ANSWER);
  await serve("127.85.0.1", (question) => {
    state.askedResolver.push(question.name.toLowerCase());
    return answerFrom(state.cached, question, 0);
  });
  await serve("127.85.0.2", () => ({ authorities: delegation }));
  await serve("127.85.0.3", (question) => zone(state.primary, question));
  await serve("127.85.0.4", (question) => zone(state.secondary ?? state.primary, question));
  const lookUp = (domain: string) => {
    const resolver = new Resolver();
    resolver.setServers([`127.85.0.1:${port}`]);
    return publishedAddresses(domain, resolver, port);
  };
  return Object.assign(state, { lookUp });
}

for (const domain of ["www.shop.test", "shop.test", "a.b.shop.test"]) {
  test(`a new record of ${domain} is seen once all of its zone's servers have it, and no resolver is asked`, async (t) => {
    const servers = await nameServers(t);
    assert.deepEqual(await servers.lookUp(domain), []);
    servers.primary = [a(domain, "192.0.2.1"), { type: "AAAA", name: domain, data: "2001:db8::1" }];
    servers.secondary = [];
    assert.deepEqual(await servers.lookUp(domain), []);
    servers.secondary = undefined;
    assert.deepEqual(await servers.lookUp(domain), ["192.0.2.1", "2001:db8::1"]);
    assert.ok(!servers.askedResolver.includes(domain));
  });
}

test("an alias is followed, and a loop of aliases ends", async (t) => {
  const servers = await nameServers(t);
  servers.primary = [
    { type: "CNAME", name: "www.shop.test", data: "shop.test" },
    { type: "CNAME", name: "loop.shop.test", data: "loop.shop.test" },
    a("shop.test", "192.0.2.1"),
  ];
  assert.deepEqual(
    [await servers.lookUp("www.shop.test"), await servers.lookUp("loop.shop.test")],
    [["192.0.2.1"], []],
  );
});

test("the resolver is asked if the zone's servers refuse or cannot be reached", async (t) => {
  const servers = await nameServers(t);
  servers.cached.push(a("www.shop.test", "192.0.2.2"), a("www.far.test", "192.0.2.3"));
  servers.cached.push(ns("far.test", "ns.far.test"), a("ns.far.test", "127.85.0.5"));
  servers.isRefusing = true;
  assert.deepEqual(await servers.lookUp("www.shop.test"), ["192.0.2.2"]);
  assert.deepEqual(await servers.lookUp("www.far.test"), ["192.0.2.3"]);
});
