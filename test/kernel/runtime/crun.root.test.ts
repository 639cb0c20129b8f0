/** Both OCI runtimes work, also where controllers of both cgroup versions are in use. */
import assert from "node:assert/strict";
import { existsSync, readFileSync, statSync } from "node:fs";
import { test } from "node:test";
import { bench, output, runningOn } from "../../unit/runtime/support.ts";

const cgroupMounts = () =>
  readFileSync("/proc/self/mountinfo", "utf8")
    .split("\n")
    .filter((line) => line.includes("cgroup"));

for (const name of ["crun", "runc"]) {
  test(`a container's life under ${name}`, async () => {
    const before = cgroupMounts();
    await using b = await bench(undefined, runningOn(name));
    const { runtime } = b;
    assert.equal(runtime.ociRuntimes[0]?.name, name);
    assert.equal((await runtime.version()).runtime, name);
    const unlimited = { resources: { pidsLimit: -1 } };
    const once = await output(
      await runtime.start(b.spec("once", ["sh", "-c", "echo out; echo err >&2; exit 3"], unlimited)),
    );
    assert.deepEqual(once, { code: 3, out: "out\n", err: "err\n" });

    const limits = { memory: 64 * 2 ** 20, pidsLimit: 20 };
    const process = await runtime.start(b.spec("stays", ["sleep", "1000"], { resources: limits }));
    const exec = { env: ["A=b"], cwd: "/tmp", user: "web", tty: false, stdin: false, privileged: false };
    const args = ["sh", "-c", "echo $A $(id -u) $(pwd)"];
    const inside = await output(await runtime.exec("stays", { execId: "e1", args, ...exec }));
    assert.deepEqual(inside, { code: 0, out: "b 1000 /tmp\n", err: "" });
    const stdin = ["sh", "-c", "stat -L -c '%d %t:%T' /proc/self/fd/0; readlink /proc/self/fd/0; cat /dev/stdin"];
    const seen = await output(await runtime.exec("stays", { execId: "e2", args: stdin, ...exec }));
    assert.match(seen.out + seen.err, /^\d+ 1:3\n\/dev\/null\n$/);
    assert.notEqual(Number.parseInt(seen.out, 10), statSync("/dev/null").dev, "an exec gets the host's /dev/null");
    await runtime.pause("stays");
    await runtime.unpause("stays");
    const { memory, pids } = await runtime.stats("stays");
    assert.deepEqual([memory.limit, pids.current, pids.limit], [limits.memory, 1, limits.pidsLimit]);
    await runtime.update("stays", unlimited.resources);
    await runtime.update("stays", { memory: 32 * 2 ** 20 });
    const { memory: less, pids: free } = await runtime.stats("stays");
    assert.deepEqual([less.limit, free.limit], [32 * 2 ** 20, undefined]);
    await runtime.kill("stays", 9);
    assert.equal((await process.exit).exitCode, 137);
    for (const id of ["once", "stays"]) await runtime.remove(id);
    assert.deepEqual(await runtime.list(), []);
    assert.deepEqual(cgroupMounts(), before, "the host keeps both versions of cgroups");
  });

  test(`${name}: a command that cannot be run gets Docker's error`, async () => {
    await using b = await bench(undefined, runningOn(name));
    const { runtime } = b;
    const process = await runtime.start(b.spec("stays", ["sleep", "1000"]));
    process.io.discard();
    const exec = { env: [], cwd: "/", user: "", tty: false, stdin: false, privileged: false };
    for (const [command, words] of [
      ["nosuch", /exec: "nosuch": executable file not found in \$PATH: unknown$/],
      ["/bin/nosuch", /exec: "\/bin\/nosuch": stat \/bin\/nosuch: no such file or directory: unknown$/],
      ["/etc", /exec: "\/etc": (is a directory: )?permission denied: unknown$/],
      ["/etc/passwd", /exec: "\/etc\/passwd": permission denied: unknown$/],
    ] as const) {
      await assert.rejects(runtime.start(b.spec(`x${command.length}`, [command])), { code: "invalid", message: words });
      const started = runtime.exec("stays", { execId: `x${command.length}`, args: [command], ...exec });
      await assert.rejects(started, { code: "invalid", message: words });
    }
  });

  test(`${name}: a read-only mount covers what is mounted below it; a file's stays a mount`, async () => {
    assert.ok(existsSync("/dev/shm"));
    await using b = await bench(undefined, runningOn(name));
    const mount = { type: "bind" as const, readonly: true, readonlyBelow: "always" as const, options: [] };
    const mounts = [
      { ...mount, source: "/dev", target: "/m" },
      { ...mount, source: "/etc/passwd", target: "/f" },
    ];
    const script = "touch /m/shm/x || touch /m/x || touch /f || echo ro; head -1 /f | cut -c1-5";
    const { out } = await output(await b.runtime.start(b.spec("mounts", ["sh", "-c", script], { mounts })));
    assert.equal(out, "ro\nroot:\n");
  });
}
