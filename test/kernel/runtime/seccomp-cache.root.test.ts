/** crun compiles a seccomp profile for its first container, and later containers reuse the filter. */
import assert from "node:assert/strict";
import { statSync } from "node:fs";
import { test } from "node:test";
import { bench, output, runningOn } from "../../unit/runtime/support.ts";

test("the cached filter is reused for the same profile, with the same effect, and not for another", async () => {
  await using b = await bench(undefined, runningOn("crun"));
  const without = (...names: string[]) =>
    JSON.stringify({ defaultAction: "SCMP_ACT_ALLOW", syscalls: [{ names, action: "SCMP_ACT_ERRNO" }] });
  const file = (id: string) => statSync(`${b.dir}/run/crun/skein/${id}/seccomp.bpf`).ino;
  const profiles = {
    first: without("mkdir", "mkdirat"),
    second: without("mkdir", "mkdirat"),
    other: without("rmdir", "unlinkat"),
    usual: undefined,
    usual2: undefined,
  };
  const said: Record<string, string> = {};
  for (const [id, seccompProfile] of Object.entries(profiles)) {
    const started = await b.runtime.start(b.spec(id, ["sleep", "1000"], seccompProfile ? { seccompProfile } : {}));
    started.io.discard();
    const exec = { env: [], cwd: "/", user: "", tty: false, stdin: false, privileged: false };
    const args = ["sh", "-c", "mkdir /tmp/y 2>/dev/null && echo made; rm -r /tmp/y 2>/dev/null && echo removed"];
    said[id] = (await output(await b.runtime.exec(id, { execId: `e-${id}`, args, ...exec }))).out;
  }
  assert.deepEqual(said, {
    first: "",
    second: "",
    other: "made\n",
    usual: "made\nremoved\n",
    usual2: "made\nremoved\n",
  });
  assert.deepEqual([file("second"), file("usual2")], [file("first"), file("usual")]);
  for (const id of Object.keys(profiles)) await b.runtime.remove(id);
});
