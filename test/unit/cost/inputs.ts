/** Small inputs that would take gigabytes or hours without a budget. Run this file with the name of one group. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, type RequestListener } from "node:http";
import { pipeline, Readable } from "node:stream";
import { call, lines } from "../../../src/base/engine-client.ts";
import { parseReference } from "../../../src/base/image-reference.ts";
import { hostPlatform } from "../../../src/base/platform.ts";
import { checkDockerfile } from "../../../src/builder/dockerfile/check.ts";
import { parseDockerfile } from "../../../src/builder/dockerfile/parse.ts";
import { planBuild } from "../../../src/builder/plan/plan.ts";
import { OutputCutter } from "../../../src/base/output-cutter.ts";
import { openArchive } from "../../../src/runtime/images/archive.ts";
import { parseConfig, parseIndex } from "../../../src/runtime/images/manifest.ts";
import { RegistryClient } from "../../../src/runtime/registry/client.ts";
import { paxHeader, paxRecord, tarBlock } from "../../support/tar-blocks.ts";
import { connect } from "node:net";
import { Patterns } from "../../../src/builder/files/patterns.ts";
import { resolveRemote } from "../../../src/builder/run/fetch.ts";
import { modeOf } from "../../../src/builder/run/owner.ts";
import { parseResolvConf } from "../../../src/network/dns/files.ts";
import { checkAll } from "../../../src/builder/check.ts";
import { outlineOf } from "../../../src/builder/outline.ts";
import { encodeCall } from "../../../src/swarm/calls/node-call.ts";
import { volumeCalls } from "../../../src/swarm/calls/volume-calls.ts";
import { rawOf } from "../../../src/runtime/paths/byte-paths.ts";

const refusal = { code: "invalid", message: /too (?:large|long)/ };
const numbered = (count: number, line: (n: number) => string) =>
  Array.from({ length: count }, (_, n) => line(n)).join("");

function endless(...blocks: Buffer[]): Readable {
  const chunk = Buffer.concat(blocks);
  return new Readable({
    read() {
      this.push(chunk);
    },
  });
}

async function serve(listener: RequestListener) {
  const server = createServer(listener).listen(0, "127.0.0.1");
  await once(server, "listening");
  const address = server.address();
  assert.ok(address && typeof address === "object");
  return { server, port: address.port };
}

const plan = async (text: string) =>
  planBuild(parseDockerfile(text), {
    request: { target: "", buildArgs: new Map(), allow: [] },
    platform: hostPlatform(),
    image: () => assert.fail("no image is needed"),
  });

const groups: Record<string, () => Promise<void>> = {
  async dockerfiles() {
    const megabyte = `FROM scratch AS s0\nENV A=x\n${"ENV A=$A$A\n".repeat(20)}`;
    for (const [name, text] of Object.entries({
      doubling: megabyte + "ENV A=$A$A\n".repeat(40),
      "global doubling": `ARG A=x\n${"ARG A=$A$A\n".repeat(60)}FROM scratch`,
      copies: megabyte + numbered(5_000, (n) => `LABEL l${n}=$A\n`),
      replacement: `${megabyte}ENV B=\${A//x/$A}`,
      pattern: `${megabyte}ENV B=\${A%%*$A}`,
      steps: megabyte + "RUN true\n".repeat(5_000),
      stages: megabyte + numbered(500, (n) => `FROM s${n} AS s${n + 1}\n`),
      ports: `FROM scratch\nEXPOSE ${"1-65535 ".repeat(5_000)}`,
      instructions: "FROM scratch\n".repeat(300_000),
    }))
      await assert.rejects(plan(text), refusal, name);

    const variables = numbered(500, (n) => `ENV V${n}=${"v".repeat(100)}\nLABEL l${n}=$V${n}\n`);
    await plan(`FROM scratch\n${variables}EXPOSE 1-65535\n${"RUN make\n".repeat(300)}`);
    const padded = `LABEL a=b${" ".repeat(60_000)}c=d\n`.repeat(50);
    const text = `FROM scratch\n${padded}${numbered(3_000, (n) => `ARG DECLARED_${n}=$MISSPELT_${n}\n`)}`;
    const none = new Map<string, string>();
    const stageBases = new Map([[0, { variables: none, shell: false }]]);
    const file = { text, globals: none, defaults: none, given: () => undefined, stageBases, ignores: undefined };
    assert.equal(checkDockerfile({ ...file, parsed: parseDockerfile(text), isEnabled: () => true }).length, 1_000);
  },

  async urls() {
    const sources = { get: () => undefined } as never;
    const long = "a".repeat(1 << 20);
    const job = { request: { client: {} }, directory: () => assert.fail("nothing is downloaded") } as never;
    for (const path of [long, "a/".repeat(1 << 19), ".git".repeat(1 << 18), "@:".repeat(1 << 19)]) {
      const { digest } = await resolveRemote(job, sources, `http://127.0.0.1:1/${path}/x`, {
        checksum: "sha256:0",
        keepGitDir: false,
      });
      assert.equal(digest, "x:sha256:0");
    }
  },

  async patterns() {
    assert.throws(() => new Patterns(["[".repeat(1e6)]), /syntax error/);
    assert.throws(() => new Patterns(["?".repeat(2e7)]), refusal);
    assert.throws(() => new Patterns([`*[${"b".repeat(1e5)}]`]).match(rawOf("a".repeat(4000))), refusal);
    assert.throws(() => new Patterns(Array(5_000).fill("?b?")).match(rawOf("a".repeat(4000))), refusal);
    assert.throws(() => modeOf("+".repeat(2e7)), refusal);
    assert.deepEqual(parseResolvConf(`nameserver ::1\n${"#".repeat(4e6)}\r`).servers, ["::1"]);
  },

  async checks() {
    const request = { target: "", buildArgs: new Map(), allow: [] };
    const job = (text: string) => ({
      text,
      parsed: parseDockerfile(text),
      request,
      platform: hostPlatform(),
      ignored: [],
    });
    const stages = `FROM scratch AS s\nENV A=x\n${"ENV A=$A$A\n".repeat(20)}${"FROM s\n".repeat(500)}`;
    const report = await checkAll(job(stages), () => assert.fail("no image is needed"));
    assert.match(report.error?.message ?? "", refusal.message);

    const commented = `FROM scratch\n${"#\n".repeat(20_000)}ARG ${numbered(500, (n) => `A${n} `)}`;
    const planned = await plan(commented);
    assert.throws(() => outlineOf(job(commented), planned, new Map(), () => undefined), refusal);
  },

  async images() {
    const link = tarBlock({ name: "link", flag: "2", linkname: "target" });
    for (const archive of [
      endless(tarBlock({ name: "global", flag: "g" }, paxRecord("comment", "x".repeat(500_000)))),
      endless(paxHeader(["path", "x".repeat(4_000_000)]), link),
      endless(paxHeader(["path", "x".repeat(60_000)]), link),
    ])
      await assert.rejects(Array.fromAsync(openArchive(archive)), refusal);
    for (const count of [150_000, 2_500_000])
      assert.throws(() => parseIndex(Buffer.from(`{"manifests":[${"{},".repeat(count)}{}]}`)), refusal);
    const ports = numbered(65_535, (n) => `"${n}/tcp":{},"${n}/udp":{},`);
    parseConfig(
      Buffer.from(`{"rootfs":{},"comment":"${'\\",'.repeat(300_000)}","config":{"ExposedPorts":{${ports}"1":{}}}}`),
    );

    const page = JSON.stringify({ tags: Array(10_000).fill("t".repeat(100)) });
    const { port } = await serve(({ url = "" }, response) => {
      if (url.includes("/manifests/")) pipeline(endless(Buffer.alloc(65_536, " ")), response, () => {});
      else response.setHeader("link", '</v2/a/tags/list>; rel="next"').end(url === "/v2/" ? "{}" : page);
    });
    const registry = new RegistryClient(parseReference(`127.0.0.1:${port}/a`), {});
    await registry.connect();
    await assert.rejects(registry.tags(), refusal);
    await assert.rejects(registry.manifest("latest"), refusal);
  },

  async nodes() {
    const chunk = Buffer.alloc(65_536, "x");
    const { server, port } = await serve((_request, response) => pipeline(endless(chunk), response, () => {}));
    server.on("upgrade", (_request, socket) => {
      socket.write("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n");
      server.emit("connection", socket);
    });
    const node = { kind: "node", node: "w", via: { kind: "tcp", host: "127.0.0.1", port, certs: undefined } } as const;
    await assert.rejects(call(node, { path: "/volumes" }), refusal);
    await assert.rejects(lines(node, "/skein/v1/watch", new AbortController().signal).next(), refusal);
    const dense = await serve((_request, response) => response.end(`[${"{},".repeat(5e6)}{}]\n`));
    const tunnel = { kind: "tunnel", node: "w", connect: async () => connect(dense.port, "127.0.0.1") } as const;
    for (const isLongListing of [false, true])
      await assert.rejects(call(tunnel, { path: "/", isLongListing }), /values/);
    await assert.rejects(lines(tunnel, "/", new AbortController().signal).next(), /values/);
    assert.throws(() => encodeCall(volumeCalls.oldCopies, {}).parse(Array(199_000).fill({})), /invalid format/);
    assert.throws(() => new OutputCutter(true).add(chunk), refusal);
    const terminal = new OutputCutter(false);
    assert.equal(Array.from({ length: 64 }, () => terminal.add(chunk)).flat().length, 4);
  },
};

const group = groups[process.argv[2] ?? ""];
assert.ok(group);
await group();
process.exit();
