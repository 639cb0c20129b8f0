/** Where a build gets its base images and remote files, and what it keeps of them. */
import assert from "node:assert/strict";
import { before, test } from "node:test";
import { inside } from "../../../src/lab/host.ts";
import { runCommand } from "../../../src/lab/process.ts";
import { BuildClient } from "../../support/build-client.ts";
import { type EngineHost, skipControl } from "../../support/engine.ts";
import { startRegistry } from "../../support/registry.ts";
import { SourceServer } from "../../support/source-server.ts";
import { useLab } from "./lab.ts";

let host: EngineHost;
let client: BuildClient;

before(async () => {
  host = await useLab();
  client = new BuildClient(host);
});

const dockerfile = (...lines: string[]) => client.context({ Dockerfile: lines.join("\n") });

test("a build follows its base without tagging it, and has it when the registry is down", skipControl, async (t) => {
  await using registry = await startRegistry(host, 5047);
  const base = `${registry.address}/base:1`;
  const docker = (...args: string[]) => client.docker("/", ...args);
  const publish = async (version: string) => {
    await client.build(dockerfile("FROM scratch", "COPY <<END /version", version, "END"), "--push", "-t", base);
    await docker("rmi", base);
  };
  const dir = dockerfile(`FROM ${base}`, "LABEL a=b");
  const version = async (...args: string[]) => (await client.files(dir, ...args)).text("version").trim();
  const keep = "--build-arg=SKEIN_KEEP_BASES=shop";
  await publish("1");
  assert.equal(await version(keep), "1");
  await publish("2");
  assert.deepEqual([await version(), await version(keep)], ["2", "1"]);
  assert.equal(await docker("images", "-q", `${registry.address}/base`), "");
  const pulls = registry.pulls();
  await client.build(dir, "-t", `${registry.address}/app`);
  assert.equal(registry.pulls(), pulls);
  assert.match(await docker("push", `${registry.address}/app`), /Mounted from base/);
  await docker("rmi", `${registry.address}/app`);
  await docker("image", "prune", "--force");
  const nft = (script: string) => runCommand(inside(host.state, ["nft", script]));
  await nft(
    "table inet outage { chain in { type filter hook input priority 0; tcp dport 5047 reject with tcp reset; }; }",
  );
  t.after(() => nft("delete table inet outage"));
  assert.equal(await version(), "2");
  await docker("builder", "prune", "--force", "--filter=description=pulled from");
  assert.match(await client.failure(dir), /ECONNREFUSED/);
});

test("a base can be named by its ID", skipControl, async () => {
  const id = await host.inspect("alpine", "{{.Id}}");
  await client.build(dockerfile(`FROM ${id}`, `FROM ${id.replace("sha256:", "")}`, "COPY --from=0 /etc/passwd /"));
});

test("a cached ADD with a checksum needs no server", async () => {
  const checksum = "sha256:a7937b64b8caa58f03721bb6bacf5c78cb235febe0e70b1b84cd99541461a08e";
  let dir: string;
  {
    await using server = await SourceServer.start("10.240.0.1", host.scratch);
    dir = dockerfile("FROM scratch", `ADD --checksum=${checksum} ${server.url}/tagged /`);
    await client.build(dir);
  }
  assert.equal((await client.files(dir)).text("tagged"), "first");
});

test("a step's /etc/hosts and the like are not in the run directory", skipControl, async () => {
  const dir = dockerfile(
    "FROM alpine AS step",
    "RUN grep ' /etc/' /proc/self/mountinfo >/mounts",
    "FROM scratch",
    "COPY --from=step /mounts /",
  );
  const mounts = (await client.files(dir)).text("mounts").trim().split("\n");
  assert.deepEqual(
    mounts.map((line) => line.includes("/build/work/")),
    [true, true, true],
    mounts.join("\n"),
  );
});
