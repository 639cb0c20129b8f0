// @isolated
/** Which remembered login stands in for a context's host. The stand-in for `ssh` reaches one small server for each host. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { call, formatAddress, targetOf } from "../../../../src/base/engine-client.ts";
import { removeTree } from "../../../../src/base/storage/remove-tree.ts";
import { rememberLogin } from "../../../../src/cli/hosts/logins.ts";
import { withOtherLogins } from "../../../../src/cli/hosts/other-logins.ts";

const directory = mkdtempSync(join(tmpdir(), "skein-logins-"));
after(() => removeTree(directory));
const relay = `const engine = require("net").connect("${directory}/" + process.argv.at(-2)).on("error", () => process.exit(255));
process.stdin.pipe(engine).pipe(process.stdout);`;
writeFileSync(join(directory, "ssh"), `#!${process.execPath}\n${relay}`, { mode: 0o755 });
Object.assign(process.env, { XDG_CONFIG_HOME: directory, PATH: `${directory}:${process.env.PATH}` });

const posts: string[] = [];
for (const [host, ControlAvailable, ID] of [
  ["worker", false, ""],
  ["reused", true, "another swarm"],
  ["manager", true, "swarm"],
] as const) {
  const server = createServer(({ method }, response) => {
    if (method === "POST") posts.push(host);
    response.setHeader("connection", "close");
    response.end(JSON.stringify({ Swarm: { NodeID: host, ControlAvailable, Cluster: { ID } } }));
  });
  await once(server.listen(join(directory, host)), "listening");
  after(() => server.close());
}

const context = (host: string) => withOtherLogins(targetOf(`ssh://${host}`, {}));

test("only a manager of the same swarm gets the request, and only if the context's host is down", async () => {
  for (const host of ["lost", "worker", "reused"]) rememberLogin("swarm", host, host);
  await assert.rejects(
    call(context("lost"), { method: "POST", path: "/" }),
    /cannot connect to the engine at ssh:..lost/,
  );
  rememberLogin("swarm", "manager", "manager");
  await assert.rejects(call(context("unknown"), { method: "POST", path: "/" }), /cannot connect/);
  const lost = context("lost");
  for (const target of [lost, context("worker")]) await call(target, { method: "POST", path: "/" });
  assert.deepEqual([posts, formatAddress(lost)], [["manager", "worker"], "ssh://manager"]);
});
