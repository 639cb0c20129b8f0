/** The temporary directory of `skein deploy`, which may hold secrets. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempDisposableSync, readdirSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { DockerClients } from "../../../../src/cli/deploy/clients.ts";
import { runCommand } from "../../../../src/lab/process.ts";

const endings = {
  "an unreadable configuration": { config: import.meta.filename, code: "", prints: /ENOTDIR/ },
  "an uncaught error": { config: "none", code: 'throw new Error("unexpected")', prints: /Error: unexpected/ },
};

for (const [name, { config, code, prints }] of Object.entries(endings)) {
  test(`the temporary directory is removed after ${name}`, async () => {
    using directory = mkdtempDisposableSync(join(tmpdir(), "skein-clients-"));
    const script = `import { DockerClients } from "${import.meta.resolve("../../../../src/cli/deploy/clients.ts")}";
      new DockerClients({ kind: "unix" }); ${code}`;
    const variables = [`TMPDIR=${directory.path}`, `DOCKER_CONFIG=${config}`];
    assert.match((await runCommand(["env", ...variables, process.execPath, "--eval", script])).stderr, prints);
    assert.deepEqual(readdirSync(directory.path), []);
  });
}

test("the temporary directory is removed while another process removes files from it, as ssh does", async () => {
  const clients = new DockerClients({ kind: "unix", path: "/none" });
  for (let index = 0; index < 1500; index++) clients.writeFile(`file${index}`, "");
  // Once the removal has begun, the script takes every hundredth file.
  const script = 'first=$(ls -U | head -1); set -- *00; echo; while [ -e "$first" ]; do :; done; rm -f "$@"';
  using other = spawn("sh", ["-c", script], { cwd: clients.scratch });
  await once(other.stdout, "data");
  clients[Symbol.dispose]();
  assert.ok(!existsSync(clients.scratch));
});
