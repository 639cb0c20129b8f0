/** Table diffs against the real kernel: they give the same result as a full load, and no packet misses the table. */
import assert from "node:assert/strict";
import { mock, test } from "node:test";
import { scratchNetNs } from "../../../src/kernel/netns.ts";
import { openNft } from "../../../src/kernel/netfilter/nft.ts";
import type { Nft } from "../../../src/kernel/types.ts";
import type { VipService } from "../../../src/network/balancer/types.ts";
import { vipTable } from "../../../src/network/balancer/vip.ts";
import { withUniqueIds } from "../../../src/network/datapath/vips.ts";
import { diffNftTables } from "../../../src/network/plan/nft-diff.ts";
import {
  baseChain,
  chain,
  nftCounter,
  intervalSet,
  namedMap,
  namedSet,
  type PlannedTable,
  replaceScript,
  tableId,
  tableOf,
} from "../../../src/network/plan/nft-table.ts";
import type { LoadedTable } from "../../../src/network/reconcile/nft-checkpoint.ts";
import { loadTable } from "../../../src/network/reconcile/nft-apply.ts";
import { seeded } from "../../support/faults.ts";
import { change } from "../../unit/network/balancer/change.ts";

const random = seeded(7);
const pick = (n: number) => Math.floor(random() * n);
const some = (most: number) => Array.from({ length: most }, (_, n) => n).filter(() => random() < 0.5);

/** Sorted, because the kernel lists objects in order of creation. */
function contentOf(nft: Nft, table: PlannedTable): string[] {
  return (nft.list(`table ${tableId(table)}`) ?? [])
    .map((one) => JSON.stringify(one, (key, value) => (key === "handle" ? undefined : value)))
    .sort();
}

function walk(
  steps: number,
  next: () => PlannedTable,
  take: (nft: Nft, from: PlannedTable, to: PlannedTable) => unknown = change,
): void {
  using ns = scratchNetNs();
  using nft = openNft(ns);
  let loaded = next();
  nft.run(replaceScript(loaded));
  const [first] = nft.tables();
  for (let step = 1; step <= steps; step++) {
    const wanted = next();
    take(nft, loaded, wanted);
    loaded = wanted;
    if (step % 20 > 0) continue;
    using other = scratchNetNs();
    using fresh = openNft(other);
    fresh.run(replaceScript(wanted));
    assert.deepEqual(contentOf(nft, wanted), contentOf(fresh, wanted), `after ${step} steps`);
  }
  assert.deepEqual(nft.tables(), [first], "it is the same table all the time");
}

test("from any set of services to any other, including reused addresses", () => {
  walk(300, () => {
    const vips = new Map<string, VipService>();
    for (let n = pick(7); n > 0; n--) {
      const vip = `10.0.1.${pick(5)}`;
      vips.set(vip, { id: `s${pick(3)}`, vip, backends: some(3).map((one) => `10.0.1.${100 + one}`) });
    }
    return vipTable(withUniqueIds([...vips.values()]));
  });
});

test("the same with services of many tasks and of few, in a container and on the host", () => {
  const next = () => {
    const services = [0, 1, 2].filter((n) => n < 2 || random() < 0.8);
    const tasks = (n: number) => some(n === 0 ? 20 : 60).map((one) => `10.0.${n + 2}.${one}`);
    return vipTable(services.map((n) => ({ id: `s${n}`, vip: `10.0.1.${n}`, backends: tasks(n) })));
  };
  walk(200, next);
  walk(100, next, (nft, from, table) => {
    const loaded = new Map([[tableId(from), { table: from, fingerprint: undefined, looks: 0, suspect: false }]]);
    loadTable({ key: "host", loaded, nft }, { do: "load table", table, had: from.body });
  });
});

test("the same in IPv6", () => {
  const service = (n: number) => ({
    id: `s${n}`,
    vip: `fd00::${n}:1`,
    backends: some(n ** 3).map((one) => `fd00::1${one}`),
  });
  walk(200, () => vipTable([...some(4), 4].map(service), 6));
});

test("a container gets the addresses of a wide network without a script; a table that is in use is never empty", () => {
  const table = vipTable(
    Array.from({ length: 2_500 }, (_, n) => {
      const at = (net: number) => `10.${net}.${n >> 8}.${n & 255}`;
      return { id: `s${n}`, vip: at(9), backends: some(8).map(at) };
    }),
  );
  using ns = scratchNetNs();
  using nft = openNft(ns);
  const run = mock.method(nft, "run");
  const load = () => {
    run.mock.resetCalls();
    loadTable({ key: "sandbox/x", loaded: new Map(), nft }, { do: "load table", table, had: undefined });
    return run.mock.calls.map(({ arguments: [script] }) => script.includes("elements"));
  };
  assert.deepEqual(load(), [false]);
  const filled = contentOf(nft, table);
  assert.deepEqual(load(), [true]);
  assert.deepEqual(filled, contentOf(nft, table));
});

function anyTable(): PlannedTable {
  const chains = some(5);
  const last = chains.at(-1);
  return tableOf("ip", "skein-t", [
    namedMap(
      "ways",
      "inet_service : verdict",
      some(6).flatMap((port) => (last === undefined ? [] : `${port} : goto c${chains[pick(chains.length)]}`)),
    ),
    ...(random() < 0.5 ? [namedSet("ports", "inet_service", some(9).map(String))] : []),
    intervalSet(
      "nets",
      "ipv4_addr",
      some(4).map((n) => `10.${n}.0.0/${16 + pick(3)}`),
    ),
    ...some(2).map((n) => nftCounter(`n${n}`)),
    ...chains.map((n) => chain(`c${n}`, n === last ? ["drop"] : [`tcp dport ${pick(9) + 1} accept`, `jump c${last}`])),
    baseChain("in", "filter", "input", 0, [
      "ip saddr @nets tcp dport vmap @ways",
      ...some(2).map((n) => `mark ${n} drop`),
    ]),
    ...some(2).map((n) => baseChain(`hook${n}`, "filter", "forward", n, ["accept"])),
  ]);
}

test("from any table to any other: sets, maps, counters, chains that lead to chains", () => walk(300, anyTable));

test("the same on the host, where no change of elements has libnftables read the sets of others", () => {
  const scripts: string[] = [];
  walk(300, anyTable, (nft, from, table) => {
    const watched = {
      list: (what: string) => nft.list(what),
      run: (script: string) => {
        scripts.push(script);
        nft.run(script);
      },
    } as Nft;
    const loaded = new Map([[tableId(from), { table: from, fingerprint: undefined, looks: 0, suspect: false }]]);
    loadTable({ key: "host", loaded, nft: watched }, { do: "load table", table, had: from.body });
  });
  const ofElements = scripts.filter((script) => script.includes(" element "));
  assert.ok(ofElements.length > 200);
  for (const script of ofElements) assert.match(script, /\nlist (chain ip skein-t in|limits table ip skein-t)\n$/);
});

test("a temporary copy covers the replacement of a host table; external changes are repaired that way", () => {
  using ns = scratchNetNs();
  using nft = openNft(ns);
  const seen: string[][] = [];
  const names = () =>
    nft
      .tables()
      .map(({ name }) => name)
      .sort();
  const watched = {
    list: (what: string) => nft.list(what),
    tables: () => nft.tables(),
    run: (script: string) => {
      nft.run(script);
      seen.push(names());
    },
  } as Nft;
  const of = (priority: number) => tableOf("ip", "skein-t", [baseChain("c", "filter", "input", priority, ["accept"])]);
  const host = { key: "host", loaded: new Map<string, LoadedTable>(), nft: watched } as const;
  loadTable(host, { do: "load table", table: of(0), had: undefined });
  assert.deepEqual(seen.splice(0), [["skein-t"]], "nothing to replace");
  loadTable(host, { do: "load table", table: of(1), had: of(0).body });
  const covered = [["skein-t", "skein-t-meanwhile"], ["skein-t", "skein-t-meanwhile"], ["skein-t"]];
  assert.deepEqual(seen.splice(0), covered, "another hook");
  nft.run("flush chain ip skein-t c");
  loadTable(host, { do: "load table", table: of(1), had: undefined });
  assert.deepEqual(seen.splice(0), covered, "altered");
  assert.match(JSON.stringify(contentOf(nft, of(1))), /accept\W+null/);
  loadTable({ ...host, key: "sandbox/x" }, { do: "load table", table: of(2), had: undefined });
  assert.deepEqual(seen, [["skein-t"]], "a container's table is replaced directly");
});

test("a blocklist of intervals is changed without a script, to what nft would have loaded", () => {
  for (const family of [4, 6]) {
    const at = (block: number, n: number) =>
      family === 4 ? `10.${block >> 8}.${block & 255}.${n}` : `fd00::${(block + 1).toString(16)}:${n.toString(16)}`;
    const bits = family === 4 ? 32 : 128;
    const fixed = Array.from({ length: 1_000 }, (_, n) => at(n + 1, 7));
    // Neighbouring blocks of four addresses, so that intervals touch and replace each other.
    const shapes = (n: number) => [[], [at(0, n)], [`${at(0, n)}/${bits - 2}`], [`${at(0, n + 1)}-${at(0, n + 3)}`]];
    const next = () => {
      const changing = [0, 4, 8, 12].flatMap((n) => shapes(n)[pick(4)] ?? []);
      return tableOf("inet", "skein-t", [intervalSet("banned", `ipv${family}_addr`, [...changing, ...fixed])]);
    };
    walk(100, next, (nft, from, table) => {
      const step = diffNftTables(from, table);
      if (step === "") return;
      assert.ok(typeof step === "object");
      nft.change(step);
    });
  }
});
