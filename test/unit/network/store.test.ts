import assert from "node:assert/strict";
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { createLogger, nullLogger } from "../../../src/base/log.ts";
import { NetworkStore } from "../../../src/network/store.ts";
import { endpoint, ipam, network, sandbox } from "./fixtures.ts";

test("state is read back; invalid files are logged, skipped and left in place", async () => {
  const dir = mkdtempSync(join(tmpdir(), "nw-store-"));
  const lines: string[] = [];
  const store = new NetworkStore(
    dir,
    createLogger((line) => lines.push(line)),
  );
  try {
    const net = network({
      id: "n1",
      name: "mine",
      driver: "bridge",
      ipam: ipam({ subnet: "172.20.0.0/16", gateway: "172.20.0.1" }),
    });
    const box = sandbox("c1", [
      endpoint({
        networkId: "n1",
        service: {
          id: "s",
          name: "web",
          vip: "10.0.0.2",
          aliases: ["w"],
          ingressPorts: [{ name: "", protocol: "udp", targetPort: 53, publishedPort: 9053 }],
        },
      }),
    ]);
    const place = {
      bindAddress: "192.0.2.1",
      advertiseAddress: "192.0.2.1",
      dataPathAddress: "192.0.2.1",
      dataPathPort: 4789,
    };
    const record = { table: "endpoint_table", key: "e", value: "AAEC", owner: "node1", ownerAddress: "192.0.2.2" };
    await store.saveNetwork(net);
    store.saveSandbox(box);
    store.saveCluster(place);
    store.saveRecords("n1", [record]);
    assert.deepEqual(store.networks(), [net]);
    assert.deepEqual(store.sandboxes(), [box]);
    assert.deepEqual(store.cluster(), place);
    assert.deepEqual(store.records("n1"), [record]);
    assert.deepEqual(store.records("unknown"), []);
    assert.deepEqual(lines, []);

    writeFileSync(join(dir, "networks", "broken.json"), '{"spec": {');
    writeFileSync(join(dir, "sandboxes", "c2.json"), '{"id": 7}');
    writeFileSync(join(dir, "sandboxes", "c3.json.tmp"), "half");
    writeFileSync(join(dir, "sandboxes", "c4.json"), "");
    assert.deepEqual(store.networks(), [net]);
    assert.deepEqual(store.sandboxes(), [box]);
    assert.equal(lines.length, 2, "a file truncated by a power loss is not an error");
    store.saveSandbox({ ...box, activity: "draining" });
    assert.deepEqual(readdirSync(join(dir, "sandboxes")).sort(), ["c1.json", "c2.json"]);
    assert.deepEqual(store.sandboxes(), [{ ...box, activity: "draining" }]);
    assert.deepEqual(
      store.unread().map(({ kind, id }) => [kind, id]),
      [["network", "broken"]],
    );
    assert.ok(readdirSync(join(dir, "networks")).includes("broken.json"));

    store.deleteNetwork("n1");
    store.deleteSandbox("c1");
    store.saveCluster(undefined);
    store.deleteRecords("n1");
    assert.deepEqual(
      [store.networks(), store.sandboxes(), store.cluster(), store.records("n1")],
      [[], [], undefined, []],
    );
    store.saveSandbox({ ...box, id: "../../escape" });
    assert.ok(readdirSync(join(dir, "sandboxes")).includes(".._.._escape.json"), "an id is no path");
  } finally {
    rmSync(dir, { recursive: true });
  }
});

test("a network from a later version keeps unknown fields, or is reported and left in place", async () => {
  const dir = mkdtempSync(join(tmpdir(), "nw-store-"));
  try {
    const store = new NetworkStore(dir, nullLogger);
    const known = network({ id: "n1", name: "mine", driver: "bridge" });
    const written = { ...known, later: 1, spec: { ...known.spec, later: { a: [] } } };
    writeFileSync(join(dir, "networks", "n1.json"), JSON.stringify(written));
    const other = JSON.stringify({ ...known, spec: { ...known.spec, id: "n2", name: "their", driver: "wireguard" } });
    writeFileSync(join(dir, "networks", "n2.json"), other);
    const [read] = store.networks();
    assert.ok(read);
    await store.saveNetwork(read);
    assert.deepEqual(JSON.parse(readFileSync(join(dir, "networks", "n1.json"), "utf8")), written);
    const [unread] = store.unread();
    assert.deepEqual([unread?.id, unread?.name], ["n2", "their"]);
    assert.match(unread?.reason ?? "", /spec\.driver/);
    assert.equal(readFileSync(join(dir, "networks", "n2.json"), "utf8"), other);
  } finally {
    rmSync(dir, { recursive: true, force: true });
  }
});
