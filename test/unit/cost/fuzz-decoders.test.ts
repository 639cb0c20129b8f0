/** Fuzzes the decoders of images, archives, Dockerfiles, DNS queries, and nodes' messages other than gossip. */
import assert from "node:assert/strict";
import { Socket } from "node:net";
import { Readable } from "node:stream";
import { gzipSync, zstdCompressSync } from "node:zlib";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { NodeSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeDescriptionSchema, TaskStatusSchema } from "#proto/docker/swarmkit/types_pb.js";
import { nodeToJson } from "../../../src/api/swarm/convert/node.ts";
import { taskToJson } from "../../../src/api/swarm/convert/task.ts";
import { anything, list, str } from "../../../src/base/go-json.ts";
import { hostPlatform } from "../../../src/base/platform.ts";
import { parseIfMatching } from "../../../src/base/untrusted-schema.ts";
import { parseDockerfile } from "../../../src/builder/dockerfile/parse.ts";
import { draftOf } from "../../../src/builder/plan/image-config.ts";
import { planBuild } from "../../../src/builder/plan/plan.ts";
import { OutputCutter } from "../../../src/base/output-cutter.ts";
import { type NodeFacts, nodeFacts } from "../../../src/diagnostics/doctor/facts.ts";
import { reportOf } from "../../../src/diagnostics/doctor/report.ts";
import { nodeReport } from "../../../src/diagnostics/flows/schema.ts";
import { opening, Wire } from "../../../src/engine/swarm/images/wire.ts";
import { readLine, volumeOpening } from "../../../src/engine/swarm/volumes/handshake.ts";
import { resolveQuery } from "../../../src/network/dns/resolver/answer.ts";
import { traceSteps } from "../../../src/network/trace/protocol.ts";
import { openArchive } from "../../../src/runtime/images/archive.ts";
import { parseConfig, parseIndex, parseManifest } from "../../../src/runtime/images/manifest.ts";
import { parseChallenge } from "../../../src/runtime/registry/auth-challenge.ts";
import { resolveUser } from "../../../src/runtime/spec/user.ts";
import { validTaskStatus } from "../../../src/swarm/manager/deciding/validation/reports.ts";
import { roundCount } from "../../support/long-form.ts";
import { paxHeader, paxRecord, tarBlock } from "../../support/tar-blocks.ts";
import type { Target } from "../gossip/fuzz-targets.ts";
import { fuzzDecoders } from "../gossip/fuzzer.ts";

const jsonLine = (value: unknown) => Buffer.from(`${JSON.stringify(value)}\n`);
const digest = `sha256:${"a".repeat(64)}`;
const descriptor = { digest, size: 1, platform: { os: "linux" }, annotations: { a: "b" } };
const file = tarBlock({ name: "file" }, "data");
const archive = Buffer.concat([
  tarBlock({ name: "long", flag: "L" }, "a/long/name\0"),
  file,
  paxHeader(["GNU.sparse.major", "1"], ["GNU.sparse.realsize", "9"]),
  tarBlock({ name: "sparse" }, `${"1\n2\n4\n".padEnd(512, "\0")}data`),
  tarBlock({ name: "link", flag: "2", linkname: "../file" }),
]);

async function readArchive(...blocks: Buffer[]): Promise<string> {
  let count = 0;
  for await (const entry of openArchive(Readable.from(blocks))) {
    assert.ok(!/^(?:\.\.)?\/|\0/.test(entry.path) && (await entry.bytes()).length <= entry.size);
    count++;
  }
  return `${count} entries`;
}

/** Returns an unconnected socket that has received these bytes and a line feed. */
function socketWith(bytes: Buffer): Socket {
  const socket = new Socket();
  socket.push(Buffer.concat([bytes, Buffer.from("\n")]));
  return socket;
}

const description = create(NodeDescriptionSchema, {
  hostname: "worker",
  platform: { os: "linux" },
  resources: { nanoCpus: 1n, memoryBytes: 2n, generic: [{}] },
  engine: { labels: { a: "b" }, plugins: [{ type: "Volume", name: "local" }] },
});
const status = create(TaskStatusSchema, {
  state: 512,
  err: "error",
  timestamp: { seconds: 1_700_000_000n, nanos: 1 },
  runtimeStatus: { case: "container", value: { containerId: "c", exitCode: 1 } },
  portStatus: { ports: [{ protocol: 1, publishMode: 1, targetPort: 80 }] },
});

/** A message that the manager accepts is stored, and must then be fit for every list of the API. */
function rendered(render: () => unknown): string {
  assert.doesNotThrow(() => JSON.stringify(render()), Error);
  return "rendered";
}

const doctorFacts = (figure: number): NodeFacts => ({
  version: "0.4.0",
  receivedAt: figure,
  sentAt: figure,
  host: { kernel: "6.1", distribution: { ids: ["debian"], isContainer: false }, packages: { rsync: "" } },
  isManager: false,
  address: "192.0.2.2",
  certificate: { notBefore: figure, notAfter: figure },
  problems: [{ code: "unknown", check: "host", level: "warn", text: "text", remedy: "remedy" }],
  disks: [{ path: "/", free: figure, total: figure }],
  managers: [{ nodeId: "m", addr: "192.0.2.1:2377", tcp: "refused" }],
  gossip: { members: figure, peers: [{ address: "192.0.2.1", tcp: "nothing" }] },
  dataPaths: { total: figure, paths: [] },
  listeners: { published: figure, failing: [] },
});

const targets: Record<string, Target> = {
  "doctor-facts": {
    seeds: [0, 1e15, -1e15, 1e300, -1e300].map((figure) => jsonLine(doctorFacts(figure))),
    run(bytes) {
      const facts = parseIfMatching(nodeFacts, JSON.parse(String(bytes)));
      if (!facts) return "refused";
      const checked = [{ subject: { kind: "node", about: "w", name: "w" }, facts, askedAt: 0, answeredAt: 0 }] as const;
      return rendered(() => reportOf({ scope: "node", host: "m", at: 0, dataPathPort: 4789, checked, unchecked: [] }));
    },
  },
  "trace-response": {
    seeds: [
      ["locate", { container: { name: "a", place: "p", isRunning: true, networks: ["n"] } }],
      ["plan", { lookup: "found", servers: ["192.0.2.1"], notes: ["note"] }],
      ["send", [{ reply: "reset" }]],
      ["collect", { listeners: { p: [{ address: "::", port: 80 }] } }],
    ].map(jsonLine),
    run(bytes) {
      const [name, response] = list(anything)(JSON.parse(String(bytes)), "");
      const decoded = new Map(Object.entries(traceSteps)).get(str(name, ""))?.response(response, "");
      return rendered(() => decoded);
    },
  },
  archive: { seeds: [archive, gzipSync(archive), zstdCompressSync(archive)], run: readArchive },
  "tar-header": {
    seeds: ["0", "2", "S", "x"].map((flag) => tarBlock({ name: "a", flag, linkname: "b" })),
    run(bytes) {
      // With a wrong checksum, no field would be read.
      const header = Buffer.concat([bytes], 512).fill(" ", 148, 156);
      const sum = header.reduce((total, byte) => total + byte, 0);
      header.write(`${sum.toString(8).padStart(6, "0")}\0`, 148);
      return readArchive(header, file);
    },
  },
  "pax-records": {
    seeds: [Buffer.from(paxRecord("path", "a") + paxRecord("GNU.sparse.map", "0,4") + paxRecord("mtime", "1.5"))],
    run: (bytes) => readArchive(tarBlock({ name: "pax", flag: "x" }, bytes.toString("latin1")), file),
  },
  manifest: {
    seeds: [jsonLine({ schemaVersion: 2, config: descriptor, layers: [descriptor] })],
    run: (bytes) => `${parseManifest(bytes).layers.length} layers`,
  },
  index: {
    seeds: [jsonLine({ schemaVersion: 2, manifests: [descriptor] })],
    run: (bytes) => `${parseIndex(bytes).manifests.length} manifests`,
  },
  "image-config": {
    seeds: [jsonLine({ config: { env: ["A=b"], Cmd: null }, Config: { User: "1" }, rootfs: {}, history: [{}] })],
    run: (bytes) => `${parseConfig(bytes).os} ${draftOf(bytes).history.length}`,
  },
  accounts: {
    seeds: [Buffer.from("root:x:0:0::/root:\napp:x:1000:1000::/:\nstaff:x:50:app\n")],
    run: (bytes) => String(resolveUser("app", [], { passwd: String(bytes), group: String(bytes) }).uid),
  },
  "registry-challenge": {
    seeds: [Buffer.from('Bearer realm="a\\"b",scope=c, Basic realm=d')],
    run: (bytes) => parseChallenge(bytes.toString("latin1"))?.scheme ?? "none",
  },
  dockerfile: {
    seeds: [
      Buffer.from(`ARG A=1\nFROM scratch AS a\nENV B="\${A:-x}" \\\n C=\${B//x/y}\nCOPY <<E /a\n$B\nE\nRUN ["a"]`),
    ],
    async run(bytes) {
      const request = { target: "", buildArgs: new Map(), allow: [] };
      const image = () => Promise.reject(new Error("no such image"));
      const plan = await planBuild(parseDockerfile(String(bytes)), { request, platform: hostPlatform(), image });
      return `${plan.target.steps.length} steps`;
    },
  },
  "dns-query": {
    seeds: [Buffer.from("00010100000100000000000103776562000001000100002904d0000000000000", "hex")],
    run(bytes) {
      const network = { name: "n", lookup: () => ({ ipv4: ["10.0.0.2"], ipv6: [] }), reverse: () => undefined };
      try {
        return resolveQuery(bytes, { networks: () => [network] }, {}).kind;
      } catch (error) {
        return assert.fail(`the resolver would crash: ${error}`);
      }
    },
  },
  "node-description": {
    seeds: [Buffer.from(toBinary(NodeDescriptionSchema, description))],
    run(bytes) {
      const node = create(NodeSchema, { description: fromBinary(NodeDescriptionSchema, bytes) });
      return rendered(() => nodeToJson(node));
    },
  },
  "task-status": {
    seeds: [status, create(TaskStatusSchema, { timestamp: { seconds: 2n ** 53n } })].map((seed) =>
      Buffer.from(toBinary(TaskStatusSchema, seed)),
    ),
    run(bytes) {
      const task = create(TaskSchema, { status: validTaskStatus(fromBinary(TaskStatusSchema, bytes)) });
      return rendered(() => taskToJson(task));
    },
  },
  "image-transfer": {
    seeds: [jsonLine({ op: "send", token: "t", top: digest }), jsonLine({ error: "no", code: "notFound" })],
    async run(bytes) {
      using wire = new Wire(socketWith(bytes));
      return (await wire.receive(opening)).op;
    },
  },
  "volume-transfer": {
    seeds: [jsonLine({ op: "receive", token: "t" })],
    run: async (bytes) => (await readLine(socketWith(bytes), volumeOpening, new AbortController().signal)).op,
  },
  "flow-report": {
    seeds: [
      jsonLine({ flows: [], periods: [{ service: "s", direction: "to", first: 1, last: 2 }], lost: 0, warnings: [] }),
    ],
    run: (bytes) => String(nodeReport.safeParse(JSON.parse(String(bytes))).data?.periods.length),
  },
  "log-frames": {
    seeds: [Buffer.from("0100000000000002610a0200000000000001ff", "hex")],
    run: (bytes) => `${new OutputCutter(true).add(bytes).length} pieces`,
  },
};

fuzzDecoders(targets, new URL("corpus/", import.meta.url), roundCount(6_400, 2_000_000));
