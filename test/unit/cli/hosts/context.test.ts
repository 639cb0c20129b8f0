/** `skein hosts` finds the laptop's own engine among the contexts of the real Docker CLI. */
import assert from "node:assert/strict";
import { execFile, execFileSync, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempDisposableSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import "../../../support/programs.ts";

const skip = spawnSync("docker", ["--version"]).status !== 0 && "docker is not installed";
const contextModule = new URL("../../../../src/cli/hosts/context.ts", import.meta.url).href;

test("the build takes a local context that responds, while the swarm's is selected", { skip }, async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), "contexts-"));
  const env = { ...process.env, DOCKER_CONFIG: dir.path, DOCKER_HOST: "", DOCKER_CONTEXT: "" };
  const create = (name: string, host: string) =>
    execFileSync("docker", ["context", "create", name, "--docker", `host=${host}`], { env, stdio: "ignore" });
  create("a-stopped", `unix://${dir.path}/stopped.sock`);
  create("colima", `unix://${dir.path}/colima.sock`);
  create("prod", "ssh://admin@one.invalid");
  await using server = createServer((_request, response) =>
    response.setHeader("Content-Type", "application/json").end("{}"),
  ).listen(join(dir.path, "colima.sock"));
  await once(server, "listening");
  // In another process, because the search blocks while this one has to respond.
  const script = `console.log((await import("${contextModule}")).localContext("a-stopped"))`;
  const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "-e", script], {
    env: { ...env, DOCKER_CONTEXT: "prod" },
  });
  assert.equal(stdout, "colima\n");
});
