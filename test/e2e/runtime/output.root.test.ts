/** Container and exec output reaches clients intact: with many containers, large volumes and slow clients. */
import assert from "node:assert/strict";
import { createHash, randomBytes } from "node:crypto";
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { before, test } from "node:test";
import { isAlive, signal, terminate } from "../../../src/base/process/process.ts";
import { inside } from "../../../src/lab/host.ts";
import { runCommand } from "../../../src/lab/process.ts";
import { type EngineHost, skipControl } from "../../support/engine.ts";
import { ensureDaemon } from "../../support/faults.ts";
import { Session } from "../../support/session.ts";
import { eventually, HANG_TIMEOUT_MS } from "../../support/wait.ts";
import { useLab } from "./lab.ts";

const MANY = 20;
let host: EngineHost;

before(async () => {
  host = await useLab();
  await host.docker("run", "-d", "--name", "main", "--user", "1000", "--group-add", "777", "alpine", "sleep", "1000");
});

/** Runs a shell command in which `docker` is the CLI for this host. */
async function shell(line: string): Promise<string> {
  const docker = host.command([]).join(" ");
  const { code, stdout, stderr } = await runCommand(["sh", "-c", `docker() { ${docker} "$@"; }; ${line}`], {
    timeoutMs: HANG_TIMEOUT_MS,
  });
  assert.equal(code, 0, `${line}: ${stderr}`);
  return stdout.trim();
}

test("no line is lost when many containers start concurrently", async () => {
  const each = Array.from({ length: MANY }, (_, n) => n);
  const said = await Promise.all(
    each.map((n) =>
      n % 2 === 0
        ? shell(`docker run --rm --network none alpine echo ${n}`)
        : shell(
            `docker run -d --name m${n} --network none alpine echo ${n} >&2; docker wait m${n} >&2; docker logs m${n}`,
          ),
    ),
  );
  assert.deepEqual(said, each.map(String));
});

test("input and output flow concurrently, beyond the size of any pipe buffer", async () => {
  const data = randomBytes(20_000_000);
  const input = join(host.scratch, "input");
  writeFileSync(input, data);
  const sum = createHash("md5").update(data).digest("hex");
  assert.match(await shell(`docker exec -i main cat < ${input} | md5sum`), new RegExp(sum));
  assert.match(await shell(`docker run --rm -i --log-driver none alpine cat < ${input} | md5sum`), new RegExp(sum));
  assert.equal(
    await shell(`docker run --rm -i alpine echo hi < ${input}`),
    "hi",
    "the container does not read its input",
  );
});

test("a slow client gets all output, and a disconnected client blocks nothing", async () => {
  const much = "yes 0123456789 | head -c 5000000";
  assert.equal(await shell(`docker exec main sh -c '${much}' | (sleep 3; wc -c)`), "5000000");
  assert.equal(await shell(`docker run --rm alpine sh -c '${much}' | (sleep 3; wc -c)`), "5000000");
  assert.equal(await shell(`docker exec main sh -c '${much}; touch /tmp/over' | head -c 5`), "01234");
  await eventually(
    "the command kept running",
    async () => (await host.attempt("exec", "main", "ls", "/tmp/over")).code === 0,
  );
});

test("a slow client without an upgrade gets all output, and applies backpressure", async () => {
  const curl = `curl -sS --unix-socket ${host.host("host").socket} -H 'Content-Type: application/json'`;
  const Cmd = ["sh", "-c", "dd if=/dev/zero bs=1M count=30; touch /tmp/told"];
  const body = JSON.stringify({ AttachStdout: true, Cmd });
  const { Id } = JSON.parse(await shell(`${curl} -d '${body}' http://d/containers/main/exec`));
  const slow = "sleep 2; docker exec main find /tmp -name told; wc -c";
  assert.equal(await shell(`${curl} -d '{"Tty":true}' http://d/exec/${Id}/start | (${slow})`), String(30 << 20));

  await shell("docker run --name past --network none alpine seq 100000 >/dev/null");
  const past = `${curl} -X POST 'http://d/containers/past/attach?logs=1&stdout=1' | (sleep 2; wc -c)`;
  assert.equal(Number(await shell(past)), 8 * 100_000 + Number(await shell("seq 100000 | wc -c")));
});

test("a command's user has the container's additional groups", async () => {
  assert.match(await host.docker("exec", "main", "id"), /uid=1000\b.*\b777\b/);
  assert.match(await host.docker("exec", "-u", "0", "main", "id"), /uid=0\b.*\b777\b/);
});

test("exec output is framed as the start request specifies", async () => {
  for (const [created, started, framed] of [
    [true, false, true],
    [false, true, false],
  ]) {
    const body = { AttachStdout: true, Tty: created, Cmd: ["printf", "said"] };
    const create = `curl -s --unix-socket ${host.host("host").socket} -H 'Content-Type: application/json'`;
    const { Id } = JSON.parse(
      await shell(`${create} -d '${JSON.stringify(body)}' http://d/v1.41/containers/main/exec`),
    ) as { Id: string };
    using exec = await Session.open(host.host("host").socket, `/v1.41/exec/${Id}/start`, { body: { Tty: started } });
    await exec.over();
    assert.equal(exec.heard, framed ? "\x01\0\0\0\0\0\0\x04said" : "said");
  }
});

test("service logs include the container's log attributes", async () => {
  await host.docker("swarm", "init", "--advertise-addr", host.address);
  const service = [
    "service",
    "create",
    "-q",
    "--detach",
    "--name",
    "told",
    "--log-driver",
    "json-file",
    "--log-opt",
    "env=E",
    "-e",
    "E=a b",
  ];
  await host.docker(...service, "alpine", "sh", "-c", "echo said; sleep 1000");
  const logOutput = await eventually("the task has logged", async () => {
    const { stdout } = await host.attempt("service", "logs", "--details", "told");
    return stdout.includes("said") && stdout;
  });
  assert.match(logOutput, /\| E=a b said/);
});

test("logs have every line intact when the daemon restarts while containers write", async () => {
  // One container is always in the middle of a line; the other writes faster than the log is stored.
  const halves = 'n=0; while :; do n=$((n+1)); printf "$n"; sleep 0.05; printf ":\\n"; done';
  await host.docker("run", "-d", "--name", "halves", "alpine", "sh", "-c", halves);
  const floods = "n=0; while :; do seq $((n+1)) $((n+100000)); n=$((n+100000)); sleep 0.05; done";
  // The default limit would drop its first lines.
  await host.docker("run", "-d", "--name", "floods", "--log-opt=max-file=1", "alpine", "sh", "-c", floods);
  for (let turn = 0; turn < 3; turn++) {
    const { daemon } = host.state;
    assert.ok(daemon && (await terminate(daemon, "SIGTERM", HANG_TIMEOUT_MS)));
    await ensureDaemon(host, "host");
  }
  await host.docker("kill", "halves", "floods");
  const firstWrong = (name: string, tail: string) =>
    shell(
      `docker logs ${name} | sed '$d' | awk '$0 != NR "${tail}" { print NR " is " $0; exit } END { if (NR < 5) print "few" }'`,
    );
  assert.deepEqual([await firstWrong("halves", ":"), await firstWrong("floods", "")], ["", ""]);
  await host.docker("rm", "halves", "floods");
});

for (const how of ["SIGTERM", "SIGKILL", "SIGSTOP"] as const) {
  test(`900 kB that are logged after the daemon got ${how} neither block nor disappear`, skipControl, async () => {
    const lines = 100_000;
    const bind = ["-v", `${host.scratch}:/shared`, "--network", "none"];
    const log = (name: string) =>
      `until [ -e /shared/${how} ]; do sleep 0.1; done; seq 10000001 ${10_000_000 + lines}; echo end >&2; touch /shared/${how}-${name}`;
    await host.docker("run", "-d", "--name", "stays", ...bind, "alpine", "sh", "-c", `${log("stays")}; sleep 1000`);
    await host.docker("run", "-d", "--name", "exits", ...bind, "alpine", "sh", "-c", `${log("exits")}; exit 3`);
    const [id, pid] = (await host.docker("inspect", "-f", "{{.Id}} {{.State.Pid}}", "exits")).split(" ");
    const holders = () => shell(`find /proc/[0-9]*/fd -lname '*/io/${id}/stdout' 2>/dev/null | cut -d/ -f3 | sort -u`);
    await eventually("a third process holds the pipe", async () => (await holders()).split("\n").length >= 3);
    const { daemon } = host.state;
    assert.ok(daemon && isAlive(daemon));
    if (how === "SIGSTOP") signal(daemon, how);
    else assert.ok(await terminate(daemon, how, HANG_TIMEOUT_MS));
    try {
      writeFileSync(join(host.scratch, how), "");
      await eventually("both have written everything", () =>
        ["stays", "exits"].every((name) => existsSync(join(host.scratch, `${how}-${name}`))),
      );
      // The pid is one of the host's PID namespace.
      const isGone = inside(host.state, ["test", "!", "-e", `/proc/${pid}`]);
      await eventually("one has exited", async () => (await runCommand(isGone)).code === 0);
      if (how !== "SIGSTOP")
        await eventually("the shim has closed the pipe", async () => !(await holders()).includes("\n"));
    } finally {
      signal(daemon, "SIGCONT");
      await ensureDaemon(host, "host");
    }
    assert.equal(await host.docker("wait", "exits"), "3");
    await host.docker("kill", "stays");
    const expected = Array.from({ length: lines }, (_, n) => `${10_000_001 + n}\n`).join("");
    for (const name of ["stays", "exits"]) {
      const { stdout, stderr } = await host.attempt("logs", name);
      assert.deepEqual([stdout.length, stdout === expected, stderr], [900_000, true, "end\n"], name);
    }
    await host.docker("rm", "stays", "exits");
  });
}
