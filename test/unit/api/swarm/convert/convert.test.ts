import assert from "node:assert/strict";
import { test } from "node:test";
import { create, equals, fromBinary, toBinary } from "@bufbuild/protobuf";
import { TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { ClusterSpecSchema, ServiceSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { defaultClusterSpec, mergeSwarmSpec, swarmSpec } from "../../../../../src/api/swarm/convert/cluster.ts";
import { nodeSpec, nodeSpecToProto } from "../../../../../src/api/swarm/convert/node.ts";
import { durationFromJson } from "../../../../../src/api/swarm/convert/render.ts";
import { timeToJson } from "../../../../../src/engine/time.ts";
import { configSpec, secretSpec, secretSpecToProto } from "../../../../../src/api/swarm/convert/secret.ts";
import { serviceSpec, serviceSpecToJson, serviceSpecToProto } from "../../../../../src/api/swarm/convert/service.ts";
import { taskToJson } from "../../../../../src/api/swarm/convert/task.ts";
import { SkeinError } from "../../../../../src/base/errors.ts";
import { waitingText } from "../../../../../src/swarm/specs/start-order.ts";
import { fullService, randomService } from "../specs.ts";

const plain = (value: unknown): unknown => JSON.parse(JSON.stringify(value));
const roundTrip = (json: unknown) => plain(serviceSpecToJson(serviceSpecToProto(serviceSpec(json, ""))));

const refuses = (json: unknown, status: number, pattern: RegExp) =>
  assert.throws(
    () => serviceSpecToProto(serviceSpec(json, "")),
    (error) => error instanceof SkeinError && error.status === status && pattern.test(error.message),
  );
const withContainer = (container: object) => ({
  Name: "a",
  TaskTemplate: { ContainerSpec: { Image: "i", ...container } },
});

test("a service with every field survives a round trip", () => {
  assert.deepEqual(roundTrip(fullService), fullService);
});

test("json to message to bytes to json is the identity, for many specs", () => {
  let seed = 1;
  const random = () => {
    seed = (Math.imul(seed, 1103515245) + 12345) & 0x7fffffff;
    return seed / 0x7fffffff;
  };
  for (let n = 0; n < 300; n++) {
    const json = randomService(random);
    const message = serviceSpecToProto(serviceSpec(json, ""));
    const again = fromBinary(ServiceSpecSchema, toBinary(ServiceSpecSchema, message));
    assert.deepEqual(plain(serviceSpecToJson(again)), json, `spec ${n}`);
    assert.ok(equals(ServiceSpecSchema, serviceSpecToProto(serviceSpec(serviceSpecToJson(again), "")), message));
  }
});

test("omitted fields get Docker's defaults", () => {
  const spec = serviceSpecToProto(serviceSpec(withContainer({}), ""));
  assert.deepEqual(spec.mode.case === "replicated" && spec.mode.value.replicas, 1n);
  const json = plain(serviceSpecToJson(spec)) as { TaskTemplate: { ContainerSpec: object }; Labels: object };
  assert.deepEqual(json.Labels, {});
  assert.deepEqual(json.TaskTemplate.ContainerSpec, { Image: "i", Isolation: "default" });
});

test("zero replicas is not the default of one", () => {
  const json = { ...withContainer({}), Mode: { Replicated: { Replicas: 0 } } };
  assert.deepEqual((roundTrip(json) as { Mode: unknown }).Mode, { Replicated: { Replicas: 0 } });
});

test("null is absent, and keys match without regard to case", () => {
  const json = {
    name: "x",
    labels: null,
    tasktemplate: { containerspec: { IMAGE: "y", env: null } },
    mode: { global: {} },
  };
  const spec = serviceSpecToProto(serviceSpec(json, ""));
  assert.equal(spec.annotations?.name, "x");
  assert.equal(spec.mode.case, "global");
});

test("unsupported fields are refused by name, never dropped", () => {
  refuses(withContainer({ Privileges: { CredentialSpec: { File: "f" } } }), 501, /credential specs/);
  refuses(withContainer({ Mounts: [{ Type: "cluster", Target: "/a" }] }), 501, /CSI/);
  refuses(withContainer({ Mounts: [{ Type: "image", Source: "i", Target: "/a" }] }), 501, /image mounts/);
  refuses(withContainer({ Mounts: [{ Target: "/a", ImageOptions: { Subpath: "s" } }] }), 501, /image mounts/);
  refuses({ TaskTemplate: { PluginSpec: { Name: "p" }, Runtime: "plugin" } }, 501, /plugin/);
  refuses(withContainer({ Isolation: "hyperv" }), 501, /isolation/);
});

test("a field that Docker does not know is ignored at every depth, also inside a field that would be refused", () => {
  const maps = ["Labels", "Options", "Sysctls", "DriverOpts"];
  const withUnknown = (value: unknown, key = ""): unknown => {
    if (Array.isArray(value)) return value.map((item) => withUnknown(item));
    if (typeof value !== "object" || value === null || maps.includes(key)) return value;
    const known = Object.entries(value).map(([name, entry]) => [name, withUnknown(entry, name)]);
    return { version: 7, ...Object.fromEntries(known), NewField: { list: ["x"] }, constructor: "x" };
  };
  assert.deepEqual(roundTrip(withUnknown(fullService)), fullService);
  const mounts = [{ Type: "bind", Source: "/s", Target: "/a", ClusterOptions: { a: 1 }, ImageOptions: { a: 1 } }];
  assert.deepEqual(
    roundTrip(withContainer({ Mounts: mounts, Privileges: { CredentialSpec: { a: 1 } } })),
    roundTrip(withContainer({ Mounts: [{ Type: "bind", Source: "/s", Target: "/a" }], Privileges: {} })),
  );
  const node = { Role: "worker", Availability: "drain" };
  assert.deepEqual(nodeSpec(withUnknown(node), ""), nodeSpec(node, ""));
  const secret = { Name: "s", Data: "eA==", Driver: {}, Templating: { Name: "golang" } };
  assert.deepEqual(secretSpec(withUnknown(secret), ""), secretSpec(secret, ""));
  assert.deepEqual(configSpec(withUnknown(secret), ""), configSpec(secret, ""));
  const swarm = { Raft: { ElectionTick: 3 }, CAConfig: { ExternalCAs: [{ URL: "u" }] }, Dispatcher: {} };
  assert.deepEqual(swarmSpec(withUnknown(swarm), ""), swarmSpec(swarm, ""));
});

test("invalid values are refused with Docker's messages", () => {
  refuses({ Name: "a", TaskTemplate: {} }, 400, /mismatched Runtime and \*Spec fields/);
  refuses({ ...withContainer({}), Mode: { Global: {}, Replicated: {} } }, 400, /must specify only one service mode/);
  refuses({ ...withContainer({}), EndpointSpec: { Mode: "anycast" } }, 400, /invalid resolution mode: "anycast"/);
  refuses(
    { ...withContainer({}), UpdateConfig: { FailureAction: "cry" } },
    400,
    /unrecognized update failure action cry/,
  );
  refuses({ ...withContainer({}), UpdateConfig: { Order: "sideways" } }, 400, /unrecognized update order sideways/);
  refuses(withContainer({ Mounts: [{ Type: "floppy" }] }), 400, /invalid MountType: "floppy"/);
  refuses(withContainer({ Configs: [{ ConfigID: "c" }] }), 400, /either File or Runtime should be set/);
  refuses({ ...withContainer({}), Mode: { Replicated: { Replicas: -1 } } }, 400, /uint64/);
  refuses({ ...withContainer({}), EndpointSpec: { Ports: [{ TargetPort: 70000 }] } }, 400, /invalid port 70000/);
  refuses(withContainer({ Image: 5 }), 400, /cannot unmarshal number/);
});

test("node specs", () => {
  const spec = nodeSpecToProto(nodeSpec({ Role: "manager", Availability: "drain", Labels: { a: "b" } }, ""));
  assert.deepEqual([spec.desiredRole, spec.availability, spec.annotations?.labels.a], [1, 2, "b"]);
  assert.throws(() => nodeSpecToProto(nodeSpec({ Role: "boss", Availability: "drain" }, "")), /invalid Role: "boss"/);
  assert.throws(() => nodeSpecToProto(nodeSpec({ Role: "worker" }, "")), /invalid Availability: ""/);
});

test("a swarm spec is merged into the existing one, and zero keeps a value", () => {
  const base = defaultClusterSpec();
  const merged = mergeSwarmSpec(swarmSpec({ CAConfig: { NodeCertExpiry: 3600e9 } }, ""), base);
  assert.equal(merged.caConfig?.nodeCertExpiry?.seconds, 3600n);
  assert.equal(merged.dispatcher?.heartbeatPeriod?.seconds, 1n);
  assert.equal(merged.orchestration?.taskHistoryRetentionLimit, 5n);
  const zero = mergeSwarmSpec(swarmSpec({ Orchestration: { TaskHistoryRetentionLimit: 0 } }, ""), base);
  assert.equal(zero.orchestration?.taskHistoryRetentionLimit, 0n, "a pointer to zero is an explicit value");
  assert.ok(equals(ClusterSpecSchema, base, defaultClusterSpec()), "the base is not touched");
  assert.throws(() => mergeSwarmSpec(swarmSpec({ Name: "other" }, ""), base), /swarm spec must be named "default"/);
  const externalCas = (given: unknown) => mergeSwarmSpec(swarmSpec({ CAConfig: { ExternalCAs: given } }, ""), base);
  const [external] =
    externalCas([null, { Protocol: "cfssl", URL: "u", Options: { a: "b" }, CACert: "c" }]).caConfig?.externalCas ?? [];
  assert.deepEqual(
    [external?.url, { ...external?.options }, Buffer.from(external?.caCert ?? []).toString()],
    ["u", { a: "b" }, "c"],
  );
  assert.throws(() => externalCas([{ URL: "u" }]), /^SkeinError: invalid protocol: ""$/);
  assert.throws(() => externalCas([{ Protocol: "foo", URL: "u" }]), /invalid protocol: "foo"$/);
  assert.deepEqual(
    externalCas([{ Protocol: "cfssl", Url: "u", More: 1 }]),
    externalCas([{ Protocol: "cfssl", URL: "u" }]),
  );
});

test("secrets carry bytes", () => {
  const bytes = Buffer.from([0, 255, 10]);
  const spec = secretSpecToProto(secretSpec({ Name: "s", Data: bytes.toString("base64") }, ""));
  assert.deepEqual(Buffer.from(spec.data), bytes);
  assert.throws(() => secretSpec({ Name: "s", Driver: { Name: "vault" } }, ""), /secret drivers/);
  assert.throws(() => configSpec({ Name: "s", Data: 5 }, ""), /cannot unmarshal/);
});

test("times and durations as Go writes them", () => {
  assert.equal(timeToJson(undefined), "0001-01-01T00:00:00Z");
  assert.equal(
    timeToJson({ $typeName: "google.protobuf.Timestamp", seconds: 1n, nanos: 120_000_000 }),
    "1970-01-01T00:00:01.12Z",
  );
  assert.deepEqual(durationFromJson(1_500_000_000), { seconds: 1n, nanos: 500_000_000 });
  assert.deepEqual(durationFromJson(-1), { seconds: -0n, nanos: -1 });
});

test("a task's wait does not name the label skein.after, which a Compose file lacks", () => {
  const task = create(TaskSchema, { status: { err: waitingText("shop_db, which is not healthy") } });
  assert.equal(taskToJson(task).Status.Err, "waiting for shop_db, which is not healthy");
});
