/** Table diffs contain only the differences, and are undefined if the table must be replaced. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { vipTable } from "../../../../src/network/balancer/vip.ts";
import { withUniqueIds } from "../../../../src/network/datapath/vips.ts";
import { diffNftTables } from "../../../../src/network/plan/nft-diff.ts";
import {
  baseChain,
  chain,
  nftCounter,
  namedMap,
  namedSet,
  type TablePart,
  tableOf,
} from "../../../../src/network/plan/nft-table.ts";

const table = (...parts: TablePart[]) => tableOf("inet", "skein-t", parts);

test("tasks and services come and go as elements, and no rule is touched", () => {
  const service = (id: string, ...backends: string[]) => ({ id, vip: `10.0.1.${id.length}`, backends });
  const before = [service("a", "10.0.1.3"), service("bb", "10.0.1.4", "10.0.1.5"), service("ccc")];
  const after = [service("a", "10.0.1.3"), service("bb", "10.0.1.5"), service("ccc")];
  const from = vipTable(before);
  const to = vipTable(after);
  const step = diffNftTables(from, to);
  const of = (set: string, change: object) => ({ family: 4, table: "skein-vips", set, gone: [], came: [], ...change });
  const led = (value: string) => [{ key: "10.0.1.2", value }];
  assert.deepEqual(step, [of("task-2", { gone: led("10.0.1.4") })]);
  assert.equal(diffNftTables(from, to), step, "computed once for all containers that have these tables");
  const idle = vipTable(after.with(1, service("bb")));
  assert.deepEqual(diffNftTables(to, idle), [of("task-1", { gone: led("10.0.1.5") })]);
  assert.deepEqual(diffNftTables(vipTable(after.toSpliced(1, 1)), to), [
    of("services", { came: [{ key: "10.0.1.2", value: undefined }] }),
    of("task-1", { came: led("10.0.1.5") }),
  ]);
});

test("referenced objects are added before their users and deleted after them", () => {
  const leads = (...to: string[]) =>
    namedMap(
      "m",
      "inet_service : verdict",
      to.map((name, n) => `${n} : goto ${name}`),
    );
  const hook = baseChain("in", "filter", "input", 0, ["tcp dport vmap @m"]);
  const before = table(leads("a", "b"), chain("a", ["accept"]), chain("b", ["drop"]), nftCounter("c"), hook);
  const after = table(
    leads("a", "d"),
    chain("a", ["accept"]),
    chain("d", ["drop"]),
    namedSet("s", "mark", ["1"]),
    hook,
  );
  assert.equal(
    diffNftTables(before, after),
    `delete element inet skein-t m { 1 }
table inet skein-t {
  chain d {
    drop
  }
  set s {
    type mark
    elements = { 1 }
  }
}
flush chain inet skein-t b
add element inet skein-t m { 1 : goto d }
delete counter inet skein-t c
delete chain inet skein-t b
`,
  );
  assert.equal(diffNftTables(before, table(...before.parts)), "", "the same again");
});

test("a changed set type or hook requires replacing the table", () => {
  const from = table(namedSet("s", "mark", []), baseChain("c", "filter", "input", 0, []));
  const others = [
    table(namedSet("s", "ifname", []), baseChain("c", "filter", "input", 0, [])),
    table(namedMap("s", "mark", []), baseChain("c", "filter", "input", 0, [])),
    table(namedSet("s", "mark", []), baseChain("c", "filter", "input", 1, [])),
    table(namedSet("s", "mark", []), chain("c", [])),
  ];
  for (const [index, to] of others.entries()) assert.equal(diffNftTables(from, to), undefined, String(index));
});

test("a service that gets another address keeps the former one for those who still use it", () => {
  const services = withUniqueIds([
    { id: "a.net", vip: "10.0.1.9", backends: ["10.0.1.4"] },
    { id: "a.net", vip: "10.0.1.2", backends: [] },
  ]);
  assert.deepEqual(
    services.map(({ id }) => id),
    ["a.net", "a.net.10.0.1.2"],
  );
});
