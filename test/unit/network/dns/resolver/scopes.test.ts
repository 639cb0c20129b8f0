/** What a name means for one sandbox, from the participants of its networks to the bytes of the response. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { type DecodedPacket, decode, encode } from "dns-packet";
import type { StackEntry } from "../../../../../src/base/net/stack-names.ts";
import { type DnsParticipant, DnsRecords, type NameScope, nameView } from "../../../../../src/network/dns/records.ts";
import { resolveQuery } from "../../../../../src/network/dns/resolver/answer.ts";

/** A task of the service `STACK_KEY`. The virtual IP ends in the first digit of the task's address. */
function task(service: string, address: string, more: Partial<DnsParticipant> = {}): DnsParticipant {
  const aliases = service.split("_").slice(-1);
  return {
    endpointId: address,
    name: `${service}.${address.at(-1)}.id`,
    aliases: [],
    address,
    address6: "",
    draining: false,
    owner: "",
    local: false,
    service: { id: service, name: service, vip: address.slice(0, -1), aliases },
    ...more,
  };
}

function resolver(
  scope: Omit<NameScope, "networks">,
  networks: Record<string, DnsParticipant[]>,
  entries: StackEntry[] = [],
) {
  const ports = () => [{ name: "", protocol: "tcp", targetPort: 80, publishedPort: 8080 }] as const;
  const full = { ...scope, networks: Object.keys(networks).map((id) => ({ id })) };
  const view = nameView(
    () => full,
    (name) => new DnsRecords({ name, ingress: false }, ports).follow(networks[name] ?? []),
    () => entries,
  );
  return (name: string, type: "A" | "AAAA" | "PTR" | "SRV" | "SOA" = "A") => {
    const result = resolveQuery(encode({ type: "query", questions: [{ type, name }] }), view);
    if (result.kind !== "reply") return result.kind;
    const { answers = [], rcode }: DecodedPacket & { rcode?: string } = decode(result.message);
    const texts = answers.map((answer) =>
      answer.type === "SRV" ? answer.data.target : "data" in answer && answer.data,
    );
    return texts.sort().join(" ") || rcode;
  };
}

const shop = {
  name: "shop",
  service: "shop_web",
  serviceId: "web",
  services: [{ name: "shop_api", aliases: ["api", "API.example.com"] }],
};
const others = [task("blog_api", "10.0.1.31"), task("blog_cache", "10.0.1.41"), task("shop_staging_api", "10.0.1.51")];

test("only the own stack answers for its names, also if the managers do not list them", () => {
  for (const stack of [shop, { ...shop, services: [] }]) {
    const ask = resolver({ stack }, { proxy: [...others, task("shop_api", "10.0.1.21")] });
    assert.equal(ask("API"), "10.0.1.2");
    assert.equal(ask("tasks.api"), "10.0.1.21");
    assert.equal(ask("_http._tcp.api", "SRV"), "shop_api.1.id.proxy");
    assert.equal(ask("cache"), "10.0.1.4", "the own stack lacks this name");
    assert.equal(ask("blog_api"), "10.0.1.3");
    assert.equal(ask("api.proxy"), "10.0.1.2 10.0.1.3 10.0.1.5");
    assert.equal(ask("tasks.api.proxy"), "10.0.1.21 10.0.1.31 10.0.1.51");
    const later = resolver({ stack }, { proxy: others, shop_default: [task("shop_api", "10.0.2.21")] });
    assert.equal(later("api"), "10.0.2.2", "the other stack's network is searched first");
  }
  assert.equal(resolver({}, { proxy: others })("api"), "10.0.1.3 10.0.1.5", "a client outside stacks");
});

test("the node's table reserves the names on the task's networks, and removed ones only for a removed service", () => {
  const entry = (key: string, network: string, isRemoved = false) => ({
    id: key,
    name: `shop_${key}`,
    networks: [{ id: network, aliases: [key] }],
    isRemoved,
  });
  const answer = (...entries: StackEntry[]) =>
    resolver({ stack: { ...shop, services: [] } }, { proxy: others }, entries)("cache");
  assert.equal(answer(entry("web", "proxy"), entry("cache", "proxy")), "NXDOMAIN");
  assert.equal(answer(entry("web", "proxy"), entry("cache", "backend")), "10.0.1.4");
  assert.equal(answer(entry("web", "proxy"), entry("cache", "proxy", true)), "10.0.1.4");
  assert.equal(answer(entry("web", "proxy", true), entry("cache", "proxy", true)), "NXDOMAIN");
});

test("the name of an own service that is down resolves to nothing, and is not forwarded", () => {
  const container = task("", "10.0.1.61", { name: "shop_api", aliases: ["api"], service: undefined });
  const ask = resolver({ stack: shop }, { proxy: [...others, container] });
  for (const name of ["api", "tasks.api", "shop_api", "api.example.com"])
    assert.deepEqual([ask(name), ask(name, "AAAA")], ["NXDOMAIN", "NXDOMAIN"], name);
  assert.doesNotMatch(ask("_http._tcp.api", "SRV") ?? "", /blog/);
  assert.equal(ask("example.com"), "forward");
});

test("a listed service belongs to the stack whatever its name, and so do the host names of its tasks", () => {
  const stack = { ...shop, services: [{ name: "extra", aliases: [] }] };
  const named = { aliases: ["db-1"] };
  for (const own of [named, { ...named, service: undefined }]) {
    const proxy = [task("blog_db", "10.0.1.31", named), task("extra", "10.0.1.21", own)];
    assert.equal(resolver({ stack }, { proxy })("db-1"), "10.0.1.21");
  }
});

test("reverse lookups in an overlay's subnets are never forwarded", () => {
  const subnets = ["10.0.1.0/24", "10.0.0.0/24", "fd00::/64"];
  const ask = resolver(
    { subnets },
    { net: [task("shop_api", "10.0.1.21", { address6: "fd00::21", vip6: "fd00::2" })] },
  );
  const six = (digit: number) => `${digit}${".0".repeat(29)}.d.f.ip6.arpa`;
  assert.equal(ask("21.1.0.10.in-addr.arpa", "PTR"), "shop_api.1.id.net");
  assert.equal(ask("2.1.0.10.in-addr.arpa", "PTR"), "shop_api.net");
  assert.equal(ask(six(2), "PTR"), "shop_api.net");
  assert.equal(ask("2.1.0.10.in-addr.arpa", "SOA"), "NOERROR");
  for (const name of ["99.1.0.10.in-addr.arpa", "2.0.0.10.in-addr.arpa", six(9)])
    assert.equal(ask(name, "PTR"), "NXDOMAIN", name);
  assert.equal(ask("2.2.0.10.in-addr.arpa", "PTR"), "forward");
});

test("a starting task has its host name, and its service's names only while no healthy task has them", () => {
  const member = (slot: number, more: Partial<DnsParticipant>) =>
    task("shop_api", `10.0.1.2${slot}`, { aliases: [`api-${slot}`, "member"], ...more });
  const starting = [member(2, { starting: true }), member(3, { starting: true })];
  for (const before of [[], [member(1, { draining: true })], [task("blog_api", "10.0.1.31")]]) {
    const ask = resolver({ stack: shop }, { net: [...before, ...starting] });
    assert.deepEqual([ask("api"), ask("tasks.api"), ask("api-2")], ["10.0.1.2", "10.0.1.22 10.0.1.23", "10.0.1.22"]);
  }
  const net = [member(1, {}), ...starting];
  for (const ask of [resolver({ stack: shop }, { net }), resolver({}, { net })])
    assert.deepEqual([ask("tasks.api"), ask("member"), ask("api-2")], ["10.0.1.21", "10.0.1.21", "10.0.1.22"]);
  const sibling = resolver({ stack: { ...shop, service: "shop_api" } }, { net });
  assert.equal(sibling("tasks.api"), "10.0.1.21 10.0.1.22 10.0.1.23");
});
