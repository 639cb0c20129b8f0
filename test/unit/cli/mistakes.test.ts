/** The errors for common mistakes say what to do. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { chmodSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { suggestedCommands } from "../../../src/lab/demo.ts";
import { labSpec } from "../../../src/lab/spec.ts";

const dir = mkdtempSync(join(tmpdir(), "skein-mistakes-"));
const at = (name: string) => join(dir, name);
const engines = ["open.sock", "closed.sock"].map((name) =>
  createServer((_request, response) => response.end("{}")).listen(at(name)),
);

before(async () => {
  await Promise.all(engines.map((engine) => engine.listening || once(engine, "listening")));
  chmodSync(dir, 0o755);
  chmodSync(at("open.sock"), 0o777);
  chmodSync(at("closed.sock"), 0);
  mkdirSync(at("swarm"), { mode: 0 });
  writeFileSync(at("empty.json"), "{}");
  chmodSync(at("empty.json"), 0o644);
});

after(() => {
  for (const engine of engines) engine.close();
  chmodSync(at("swarm"), 0o700);
  rmSync(dir, { recursive: true });
});

const source = (path: string) => JSON.stringify(new URL(`../../../src/${path}`, import.meta.url).href);
/**
 * Privileges are dropped after the imports, since other users may not be able to read the checkout. Node's own resolver would still
 * look for the file when a command imports a module that is already loaded.
 */
const dropRoot = `if (process.getuid() === 0) {
  process.getBuiltinModule("module").registerHooks({
    resolve: (name, context, next) =>
      name.endsWith(".ts") ? { url: new URL(name, context.parentURL).href, shortCircuit: true } : next(name, context),
  });
  process.setgid(65534);
  process.setuid(65534);
}`;
const scripts = {
  skein: `const { createProgram } = await import(${source("cli/program.ts")});
    const { reportError } = await import(${source("cli/errors.ts")});
    await import(${source("console-server/team/team.ts")});
    await import(${source("cli/lab-actions.ts")});
    await import(${source("lab/preflight.ts")});
    await import(${source("cli/swarm-actions.ts")});
    const program = await createProgram();
    ${dropRoot}
    await program.parseAsync(process.argv.slice(1), { from: "user" }).catch(reportError);`,
  skeind: `const { runDaemon } = await import(${source("daemon/daemon.ts")});
    ${dropRoot}
    process.exit(await runDaemon(process.argv.slice(1), () => {}));`,
};

/** Runs a program as an unprivileged user, and returns the stderr of its failure. */
function failureOf(program: keyof typeof scripts, args: readonly string[]): Promise<string> {
  return new Promise((resolve, reject) => {
    execFile(process.execPath, ["--input-type=module", "-e", scripts[program], "--", ...args], (error, _out, stderr) =>
      error ? resolve(stderr) : reject(new Error("the command succeeded")),
    );
  });
}

const host = (name: string) => ["--host", `unix://${at(name)}`];
const cases: readonly (readonly [string, keyof typeof scripts, readonly string[], RegExp])[] = [
  [
    "the daemon is not running",
    "skein",
    ["show", ...host("none.sock")],
    /not running\n.*systemctl start skeind.*--host/,
  ],
  [
    "a lab's daemon is not running",
    "skein",
    ["watch", "--host", "unix:///run/skein/nosuch/manager/docker.sock"],
    /not running\n.*skein lab ls --name nosuch/,
  ],
  ["no access to the socket", "skein", ["show", ...host("closed.sock")], /permission denied\n.*sudo.*group/],
  ["a lab command without root", "skein", ["lab", "unplug", "--name", "nosuch", "manager"], /needs root.*\n.*sudo/],
  ["a backup without root", "skein", ["swarm", "backup", "--data-root", dir, at("x.tar")], /permission denied\n.*sudo/],
  [
    "a missing backup",
    "skein",
    ["swarm", "restore", "--data-root", dir, at("x.tar")],
    /x\.tar: no such file\n.*skein swarm backup/,
  ],
  [
    "a missing users file",
    "skein",
    ["console", ...host("open.sock"), "--listen", "127.0.0.1:0", "--users", at("users.yaml")],
    /^skein: \S+users\.yaml: no such file or directory\nskein: check the path/,
  ],
  ["not root", "skeind", ["--config-file", at("empty.json")], /must run as root; use sudo/],
  [
    "a missing configuration file",
    "skeind",
    ["--config-file", at("x.json")],
    /x\.json: no such file\n.*check the path/,
  ],
];

for (const [mistake, program, args, expected] of cases) {
  test(`${program}: ${mistake}`, async () => assert.match(await failureOf(program, args), expected));
}

test("every command suggested after start --name refers to that lab", () => {
  const spec = labSpec({ name: "demo", subnet: "10.99.0.0/24" });
  const state = { name: "demo", subnet: spec.subnet, hosts: [], engines: {}, mirror: "", complete: true, running: {} };
  const commands = suggestedCommands({ spec, state })
    .split("\n")
    .filter((line) => line.startsWith("  "));
  assert.ok(commands.length > 5);
  for (const command of commands) assert.match(command, /--name demo |\/run\/skein\/demo\/|\/\/10\.99\.0\./);
});
