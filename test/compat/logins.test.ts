/** `skein hosts upgrade` finds the logins that an earlier version remembered. */
import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import { readLogins } from "../../src/cli/hosts/logins.ts";
import { FIXTURES } from "./fixture.ts";

test("the remembered logins are read", () => {
  const { swarm1 } = readLogins(join(FIXTURES, "logins-1.json"));
  assert.deepEqual({ ...swarm1 }, { node1: "admin@one", node2: "root@two:2222" });
});
