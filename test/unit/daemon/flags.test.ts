import assert from "node:assert/strict";
import { test } from "node:test";
import { fromFile } from "../../../src/daemon/config-file.ts";
import { readSettings } from "../../../src/daemon/settings.ts";

test("flags take precedence over the file, and misspelt keys are rejected", () => {
  const read = (...argv: string[]) => readSettings([...argv]);
  const given = read(
    "-H",
    "unix:///tmp/x.sock",
    "--exec-root",
    "/tmp/run/",
    "--default-address-pool",
    "base=10.1.0.0/16,size=24",
  );
  assert.ok("config" in given);
  assert.deepEqual(given.config.endpoints, [{ kind: "unix", path: "/tmp/x.sock" }]);
  assert.equal(given.config.runDir, "/tmp/run");
  assert.equal(given.config.pidfile, "/tmp/run/skeind.pid");
  assert.deepEqual(given.config.addressPools, [{ base: "10.1.0.0/16", size: 24 }]);
  const mesh = (text: string) => {
    const found = read("--mesh-routing", text);
    return "config" in found ? found.config.meshRouting : undefined;
  };
  assert.equal(given.config.meshRouting, undefined);
  assert.equal(given.config.forwardsAll, false);
  const all = read("--ip-forward-no-drop");
  assert.equal("config" in all && all.config.forwardsAll, true);
  assert.equal(mesh("off"), false);
  assert.deepEqual(mesh("0x100/0xf00:300"), { mark: 0x100, mask: 0xf00, table: 300 });
  for (const wrong of ["", "0x100", "0x100/0xf0:300", "0/0xf:300", "1/0x1ffffffff:300", "1/1:254", "1/1:0"]) {
    assert.throws(() => mesh(wrong), /--mesh-routing expects/, wrong);
  }
  assert.deepEqual(read("--help"), { print: "help" });
  assert.throws(() => read("--nope"), /Unknown option '--nope'/);
  assert.throws(() => read("--log-level", "loud"), /not loud/);
  assert.deepEqual(fromFile('{"label":["a=1"],"debug":true}', "f").get("debug"), ["true"]);
  assert.throws(() => fromFile('{"lable":[]}', "f"), /unknown setting "lable"/);
});
