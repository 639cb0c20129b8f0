/** Inputs from containers, images, registries, Dockerfiles and nodes cost a limited amount of memory and time. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { Duplex, Readable } from "node:stream";
import { test } from "node:test";
import { promisify } from "node:util";
import { runProbe } from "../../../src/engine/containers/lifecycle/probe.ts";
import { withLengthPrefix } from "../../../src/network/dns/resolver/framing.ts";
import { serveQueries } from "../../../src/network/dns/resolver/tcp-queries.ts";
import { loadArchive } from "../../../src/runtime/images/load.ts";
import { sha256 } from "../../../src/runtime/images/content.ts";
import { parseManifest, mediaTypes } from "../../../src/runtime/images/manifest.ts";
import { tarBlock, paxHeader } from "../../support/tar-blocks.ts";
import { mergeConfig } from "../../../src/engine/containers/config/merge-config.ts";
import { resolveUser } from "../../../src/runtime/spec/user.ts";
import { takeImage } from "../../../src/runtime/images/pull.ts";
import { gelf } from "../../../src/engine/logs/forward/gelf.ts";
import { isPersisted } from "../../../src/engine/store/events.ts";
import { extract } from "../../../src/engine/files/extract.ts";
import { mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";

/** Runs a group of `inputs.ts` with a heap of 256 MiB, 1.5 GiB of data in all, and a minute of CPU time. */
async function runCapped(group: string): Promise<void> {
  const node = [process.execPath, "--max-old-space-size=256", join(import.meta.dirname, "inputs.ts"), group];
  await promisify(execFile)("prlimit", ["--cpu=60", `--data=${1536 << 20}`, "--core=0", ...node]);
}

test("a Dockerfile that expands without end is refused under a cap", () => runCapped("dockerfiles"));
test("endless headers, names, documents and tags are refused under a cap", () => runCapped("images"));
test("the file name in a long URL is found under a cap", () => runCapped("urls"));
test("a node's endless response is refused under a cap", () => runCapped("nodes"));
test("patterns, modes and a resolv.conf are parsed or refused under a cap", () => runCapped("patterns"));
test("the checks and the outline of a Dockerfile have a budget", () => runCapped("checks"));

/** Sends 3,000 queries at once and half-closes. The client reads nothing until `startReading`. */
function stalledClient(unsent: { bytes: number }, responseBytes: number) {
  const reading = Promise.withResolvers<void>();
  const socket = new Duplex({ read() {}, write: (_data, _encoding, done) => void reading.promise.then(() => done()) });
  const client = { socket, answered: 0, startReading: reading.resolve };
  serveQueries(socket, unsent, async () => {
    client.answered++;
    return Buffer.alloc(responseBytes);
  });
  socket.push(Buffer.concat(Array(3_000).fill(withLengthPrefix(Buffer.alloc(17)))));
  socket.push(null);
  return client;
}

test("a DNS client that never reads holds a limited number of responses, and a slow one loses none", async () => {
  const unsent = { bytes: 0 };
  const clients = Array.from({ length: 3 }, () => stalledClient(unsent, 60_000));
  await Promise.race(clients.map(({ socket }) => once(socket, "close")));
  assert.deepEqual(
    clients.map(({ answered }) => answered),
    [64, 64, 64],
  );
  assert.ok(unsent.bytes <= 8 << 20);
  for (const client of clients) client.startReading();
  const open = clients.filter(({ socket }) => !socket.destroyed);
  await Promise.all(open.map(({ socket }) => once(socket, "finish")));
  assert.deepEqual(
    open.map(({ answered }) => answered),
    [3_000, 3_000],
  );
  assert.equal(unsent.bytes, 0);
});

/** Loads an archive that must be refused before anything is stored. */
function load(blocks: readonly Buffer[]): Promise<unknown> {
  const containerd = { call: () => ({}), leases: { create: async () => ({}), delete: async () => ({}) } };
  return loadArchive(containerd as never, {} as never, Readable.from(blocks), () => {});
}

test("CVE-2023-25153: the documents of an image archive are read up to a limit", async () => {
  const document = tarBlock({ name: "index.json" }, JSON.stringify({ padding: "x".repeat(4_000_000) }));
  await assert.rejects(load(Array(20).fill(document)), /too many documents/);
});

test("an index cannot multiply the work for a large manifest", async () => {
  const large = JSON.stringify({ padding: "x".repeat(4_000_000) });
  const digest = sha256(Buffer.from(large));
  const index = JSON.stringify({ schemaVersion: 2, manifests: Array(100).fill({ digest, size: 1 }) });
  const files = { [`blobs/${digest.replace(":", "/")}`]: large, "index.json": index, "manifest.json": "[]" };
  await assert.rejects(load(Object.entries(files).map(([name, data]) => tarBlock({ name }, data))), /too large/);
});

test("CVE-2021-21285: a malformed manifest is an error of its pull", () => {
  const config = { digest: sha256(Buffer.alloc(0)), size: 0 };
  for (const layer of [
    null,
    {},
    { ...config, digest: "" },
    { ...config, digest: "sha256:" },
    { ...config, size: -1 },
  ]) {
    const manifest = Buffer.from(JSON.stringify({ schemaVersion: 2, config, layers: [layer] }));
    assert.throws(() => parseManifest(manifest), { code: "invalid" });
  }
});

test("CVE-2022-31030: only the start of a health check's output is kept", async () => {
  const data = Buffer.alloc(65_536, "x");
  const onOutput = (listener: (chunk: { data: Buffer }) => void) => {
    for (let sent = 0; sent < 100; sent++) listener({ data });
  };
  const context = { runtime: { exec: async () => ({ io: { onOutput }, exit: { exitCode: 0 } }) } };
  const container = { record: { config: { Env: [] }, hostConfig: { NetworkMode: "none" } } };
  const progress = { onStart() {}, onOutput() {} };
  const { output } = await runProbe(context as never, container as never, [], new AbortController().signal, progress);
  assert.equal(output, `${"x".repeat(4096)}...`);
});

test("an image's volumes and labels, and the lines of account files, are limited", () => {
  const merge = (field: string, count: number) => {
    const entries = Object.fromEntries(Array.from({ length: count }, (_, index) => [`/${index}`, ""]));
    mergeConfig({ Env: [], Cmd: ["true"] } as never, { [field]: entries });
  };
  for (const [field, limit] of Object.entries({ Volumes: 256, Labels: 5_000 })) {
    merge(field, limit);
    assert.throws(() => merge(field, limit + 1), /the image has more than/);
  }
  for (const file of ["passwd", "group"])
    assert.throws(() => resolveUser("1", [], { passwd: "", group: "", [file]: "a\n".repeat(2e6) }), /fewer than/);
});

test("an oversized configuration is refused before it is downloaded", async () => {
  const digest = sha256(Buffer.alloc(0));
  const bytes = Buffer.from(JSON.stringify({ schemaVersion: 2, config: { digest, size: 33 << 20 } }));
  const top = { bytes, digest, mediaType: mediaTypes.ociManifest };
  await assert.rejects(takeImage({} as never, {} as never, {} as never, top, [], {}), /configuration is too large/);
});

test("an extraction keeps a limited amount of directory names", async () => {
  using root = mkdtempDisposableSync(join(tmpdir(), "skein-names-"));
  const entry = Buffer.concat([paxHeader(["path", `${"x".repeat(60_000)}/../a`]), tarBlock({ name: "a", flag: "5" })]);
  const owner = { uid: process.getuid?.() ?? 0, gid: process.getgid?.() ?? 0 };
  await assert.rejects(extract(root.path, "/", Readable.from(Array(2_300).fill(entry)), { owner }), /too large/);
});

test("a gelf message does not repeat megabytes of an image's command", () => {
  const line = { stream: "stdout", text: "x", time: "2026-01-01T00:00:00Z", piece: undefined } as const;
  const facts = { command: "x".repeat(2e6), extra: {} };
  const { parts } = gelf.open({ "gelf-address": "tcp://127.0.0.1:1" }).encode([line], facts as never);
  assert.equal(JSON.parse(String(parts[0]))._command.length, 16_384);
});

test("an image's task label does not keep its container out of the event history", () => {
  const isStored = (name: string) =>
    isPersisted({
      type: "container",
      action: "start",
      id: "c",
      at: 0,
      scope: "local",
      attributes: { name, "com.docker.swarm.task.id": "t" },
    });
  assert.deepEqual(["standalone", "web.1.t"].map(isStored), [true, false]);
});
