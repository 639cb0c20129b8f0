/** Which engine a command talks to, with contexts that the Docker CLI has stored. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { call, formatAddress, targetOf } from "../../../src/base/engine-client.ts";
import { sshArguments } from "../../../src/base/net/ssh.ts";
import { findProgram } from "../../../src/base/process/programs.ts";
import { chooseEngine, type EngineFlags } from "../../../src/cli/engine-selection.ts";
import { writeCertificates } from "../../support/certificates.ts";

const skip = !findProgram("docker") && "needs the docker CLI";
const LOCAL = "unix:///run/skein/docker.sock";

function dockerConfig() {
  const dir = mkdtempSync(join(tmpdir(), "skein-contexts-"));
  const env = { PATH: process.env.PATH, DOCKER_CONFIG: dir };
  const context = (...args: string[]) => execFileSync("docker", ["context", ...args], { env, stdio: "pipe" });
  return { dir, env, context, [Symbol.dispose]: () => rmSync(dir, { recursive: true }) };
}

test("flags come first, then the environment, an installed engine and the current context", { skip }, () => {
  using config = dockerConfig();
  const choice = (flags: EngineFlags, env: object, isInstalled: boolean) => {
    const { target, notice } = chooseEngine(flags, { ...config.env, ...env }, isInstalled);
    return formatAddress(target) + (notice ? `: ${notice}` : "");
  };
  assert.equal(choice({}, {}, false), LOCAL);
  config.context("create", "prod", "--docker", "host=unix:///prod");
  config.context("use", "prod");
  const followed = 'unix:///prod: using the Docker context "prod" (unix:///prod)';
  const ignored = `${LOCAL}: using the local engine, not the current Docker context; for that, add --context prod`;
  assert.equal(choice({}, {}, false), followed);
  assert.equal(choice({}, {}, true), ignored);
  assert.equal(choice({}, { PATH: config.dir }, true), ignored);
  assert.equal(choice({}, { DOCKER_CONTEXT: "prod" }, true), followed);
  assert.equal(choice({}, { DOCKER_CONTEXT: "prod", DOCKER_HOST: "unix:///a" }, false), "unix:///a");
  assert.equal(choice({ context: "prod" }, { DOCKER_HOST: "unix:///a" }, true), "unix:///prod");
  assert.equal(choice({ host: "unix:///b" }, {}, false), "unix:///b");
  assert.equal(choice({ context: "default" }, {}, false), LOCAL);
  assert.throws(() => choice({}, { PATH: config.dir }, false), /docker is not installed/);
  assert.throws(() => choice({ context: "nosuch" }, {}, true), /failed to read the Docker context "nosuch"/);
  assert.throws(() => choice({ context: "" }, {}, true), /name is empty/);
  assert.throws(() => choice({ context: "prod", host: "unix:///b" }, {}, true), /cannot be used together/);
  config.context("update", "prod", "--docker", `host=${LOCAL}`);
  assert.equal(choice({}, {}, true), LOCAL);
});

test("a context's certificates are used, and the server is verified unless it says otherwise", { skip }, async () => {
  using config = dockerConfig();
  const { server, client } = await writeCertificates(config.dir, ["server", "client"], ["127.0.0.1"]);
  const caPath = join(config.dir, "ca.pem");
  const [ca, cert, key] = [caPath, server.cert, server.key].map((path) => readFileSync(path));
  await using engine = createServer({ ca, cert, key, requestCert: true }, (_, response) => response.end("42"));
  await once(engine.listen(0, "127.0.0.1"), "listening");
  const endpoint = `host=tcp://127.0.0.1:${(engine.address() as AddressInfo).port},cert=${client.cert},key=${client.key}`;
  const request = (context: string, more: string) => {
    config.context("create", context, "--docker", endpoint + more);
    return call(chooseEngine({ context }, config.env, false).target, { path: "/" });
  };
  assert.equal(await request("verified", `,ca=${caPath}`), 42);
  assert.equal(await request("unverified", ",skip-tls-verify=true"), 42);
  await assert.rejects(request("unknown", ""), /certificate/);
});

test("no part of an SSH address becomes an option or a shell command", () => {
  const argumentsOf = (address: string) => sshArguments(address).slice(3).join(" ");
  assert.equal(argumentsOf("ssh://Alias/"), "-- Alias docker system dial-stdio");
  assert.equal(
    argumentsOf("ssh://a%40b@[::1]:22/it's;$x"),
    "-l a@b -p 22 -- ::1 docker --host 'unix:///it'\\''s;$x' system dial-stdio",
  );
  for (const rest of ["", "-v", "a;b", "h:port", "h?a", "h#a", "h/%zz", "user:secret@h"])
    assert.throws(() => sshArguments(`ssh://${rest}`), /invalid SSH address: (?!.*secret)/, rest);
});

test("an IPv6 address keeps its brackets, so that Docker's clients can use it", () => {
  assert.equal(formatAddress(targetOf("tcp://[::1]:2376", {})), "tcp://[::1]:2376");
});
