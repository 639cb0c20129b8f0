/** Conversion of the swarm's objects in both directions, the dry run, and the findings about objects. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import {
  ClusterSchema,
  NetworkSchema,
  NodeSchema,
  PinRecordSchema,
  SecretSchema,
  ServiceSchema,
  StartCheckSchema,
} from "#proto/docker/swarmkit/objects_pb.js";
import {
  type ContainerSpecSchema,
  NodeSpec_Membership,
  type ServiceSpecSchema,
} from "#proto/docker/swarmkit/specs_pb.js";
import {
  GenericResourceSchema,
  Mount_Type,
  NodeRole,
  NodeStatus_State,
  TaskState,
  TaskStatusSchema,
  UpdateConfig_UpdateOrder,
  UpdateStatus_UpdateState,
  VersionSchema,
} from "#proto/docker/swarmkit/types_pb.js";
import { announceDefaultPins } from "../../../../src/swarm/manager/deciding/volumes/pins/announcement.ts";
import { unlockKeyOf } from "../../../../src/swarm/manager/membership/keys/autolock.ts";
import { newTask } from "../../../../src/swarm/manager/deciding/plan/tasks/task.ts";
import { containerOf } from "../../../../src/swarm/specs/image-pin.ts";
import { ObjectTables, type Reader } from "../../../../src/swarm/store/memory.ts";
import { MemoryBackend } from "../../../../src/swarm/store/memory-backend.ts";
import { swarmReturnFindings } from "../../../../src/takeover/swarm/check-return.ts";
import { fromDocker, swarmStateForDocker } from "../../../../src/takeover/swarm/convert.ts";
import { dryRun } from "../../../../src/takeover/swarm/dry-run.ts";
import { localDataFindings } from "../../../../src/takeover/swarm/local-data.ts";
import { checkSameObjects, fillStore, loadObjects } from "../../../../src/takeover/swarm/skein-store.ts";
import { swarmHealth } from "../../../../src/takeover/swarm/swarm-health.ts";
import type { TakeoverFinding } from "../../../../src/takeover/swarm/types.ts";
import { unsupportedObjects } from "../../../../src/takeover/swarm/unsupported.ts";
import { hiddenImageVolumes, lostPinsOnWorker } from "../../../../src/takeover/swarm/volume-findings.ts";

const NOW = 1_800_000_000_000;
const self = { nodeId: "m", addr: "192.0.2.1:2377" };
const version = (index: bigint) => create(VersionSchema, { index });
const container = (more: MessageInitShape<typeof ContainerSpecSchema> = {}) =>
  ({ case: "container", value: { image: "app", ...more } }) as const;
const lines = (findings: TakeoverFinding[]) =>
  findings.map(({ object, problem, verdict }) => `${verdict} ${object}: ${problem}`);

/** A store as Docker leaves it: the manager `m` and the worker `w`, whose membership a `node update` has reset. */
function dockerStore(): ObjectTables {
  const objects = new ObjectTables();
  const spec = { encryptionConfig: { autoLockManagers: true } };
  objects.put(
    "cluster",
    create(ClusterSchema, { id: "c", spec, unlockKeys: [{ subsystem: "swarm-manager", key: Buffer.of(1) }] }),
  );
  addNode(objects, "m", NodeRole.MANAGER);
  addNode(objects, "w", NodeRole.WORKER);
  return objects;
}

function addNode(objects: ObjectTables, id: string, role: NodeRole): void {
  const membership = id === "w" ? NodeSpec_Membership.PENDING : NodeSpec_Membership.ACCEPTED;
  const [spec, status] = [{ membership, desiredRole: role }, { state: NodeStatus_State.READY }];
  objects.put("node", create(NodeSchema, { id, role, spec, status, description: { hostname: id } }));
}

/** With a running task `NAME-NODE` on each of these nodes. */
function addService(
  objects: ObjectTables,
  name: string,
  nodes: string[],
  more: MessageInitShape<typeof ServiceSpecSchema> = {},
) {
  const mode = { case: "replicated", value: { replicas: BigInt(nodes.length) } } as const;
  const spec = { annotations: { name }, task: { runtime: container() }, mode, ...more } as typeof more;
  const service = create(ServiceSchema, { id: name, spec, specVersion: { index: 900n } });
  objects.put("service", service);
  for (const [at, nodeId] of nodes.entries()) {
    const slot = more.mode?.case === "global" ? 0n : BigInt(at + 1);
    const task = newTask({ service, slot, nodeId, desiredState: TaskState.RUNNING }, [], {
      cluster: undefined,
      wall: 1e12,
    });
    objects.put("task", {
      ...task,
      id: `${name}-${nodeId}`,
      status: create(TaskStatusSchema, { state: TaskState.RUNNING }),
    });
  }
  return service;
}

const asItIs = (objects: Reader) => ({ objects, highestSpecVersion: 0n });

test("the dry run finds the global task that a plain copy would stop, and nothing after the import", async () => {
  const objects = dockerStore();
  addService(objects, "agent", ["m", "w"], { mode: { case: "global", value: {} } });
  addService(objects, "web", ["m", "w"]);
  assert.deepEqual(lines(await dryRun(asItIs(objects), "c", NOW)), [
    "confirm service agent: Skein's managers would stop these tasks: agent.w.agent-w on w",
  ]);
  assert.deepEqual(await dryRun(fromDocker(objects, self), "c", NOW), []);
  assert.equal(objects.get("task", "agent-w")?.desiredState, TaskState.RUNNING);
});

test("the dry run lists every task of an update, not only the first, and the tasks that it would create", async () => {
  const objects = dockerStore();
  const service = addService(objects, "web", ["m", "w"], { update: { parallelism: 1n } });
  const spec = addService(new ObjectTables(), "web", ["m", "w"], {
    task: { runtime: container({ image: "new" }) },
    update: { parallelism: 1n },
  }).spec;
  objects.put("service", { ...service, spec, specVersion: version(950n) });
  const [created, stopped, ...rest] = lines(await dryRun(fromDocker(objects, self), "c", NOW))
    .sort()
    .reverse();
  assert.match(created ?? "", /^warn service web: .* create these tasks: web\.\d on [mw]$/);
  assert.match(stopped ?? "", /^confirm service web: .* stop these tasks: web\.1\.web-m on m, web\.2\.web-w on w$/);
  assert.deepEqual(rest, []);
});

test("the import renames the unlock key and makes this node the only manager, and the export undoes both", () => {
  const { objects } = fromDocker(dockerStore(), self);
  assert.deepEqual(unlockKeyOf(objects.get("cluster", "c")), Buffer.of(1));
  assert.deepEqual(
    objects.all("node").map(({ managerStatus, status }) => [managerStatus?.addr, status?.state]),
    [
      [self.addr, NodeStatus_State.READY],
      [undefined, NodeStatus_State.READY],
    ],
  );
  const back = swarmStateForDocker(objects, 9n, "28.5.2");
  assert.deepEqual(
    back.get("cluster", "c")?.unlockKeys.map(({ subsystem }) => subsystem),
    ["swarm-manager"],
  );
  assert.equal(back.get("node", "m")?.managerStatus, undefined);
});

test("spec versions keep their order below the store's revision, and creation times stay", async () => {
  const objects = dockerStore();
  const service = addService(objects, "web", ["m", "w"]);
  objects.put("service", { ...service, specVersion: version(5000n), previousSpecVersion: version(70n) });
  const imported = fromDocker(objects, self);
  const backend = new MemoryBackend();
  await fillStore(backend, imported);
  const { objects: stored } = await loadObjects(backend);
  const [web, task] = [stored.get("service", "web"), stored.get("task", "web-w")];
  assert.deepEqual([web?.previousSpecVersion?.index, task?.specVersion?.index, web?.specVersion?.index], [1n, 2n, 3n]);
  assert.ok((web?.meta?.version?.index ?? 0n) > 3n);
  assert.equal(task?.meta?.createdAt?.seconds, 1_000_000_000n);
  checkSameObjects(imported.objects, stored);
  assert.throws(() => checkSameObjects(objects, stored), /cluster c was not stored as it was written/);
  await assert.rejects(fillStore(backend, imported), /not empty/);
});

test("the export gives equivalent tasks their service's spec, and leaves outdated ones outdated", () => {
  const objects = dockerStore();
  const respecify = (name: string, more: MessageInitShape<typeof ContainerSpecSchema>) => {
    const service = addService(objects, name, ["w"]);
    const { spec } = addService(new ObjectTables(), name, ["w"], { task: { runtime: container(more) } });
    objects.put("service", { ...service, spec, specVersion: version(901n) });
  };
  respecify("same", { privileges: {} });
  respecify("paused", { image: "new" });
  const back = swarmStateForDocker(objects, 902n, "28.5.2");
  assert.deepEqual(back.get("task", "same-w")?.spec, back.get("service", "same")?.spec?.task);
  assert.deepEqual(
    [back.get("task", "same-w")?.specVersion?.index, back.get("service", "same")?.meta?.version?.index],
    [901n, 902n],
  );
  assert.equal(back.get("task", "paused-w"), objects.get("task", "paused-w"));
});

test("the export writes empty tmpfs options as the returning Docker release does", () => {
  const objects = dockerStore();
  const exec = '[["exec"]]';
  const mounts = ["", "null", exec].map((options) => ({ type: Mount_Type.TMPFS, tmpfsOptions: { options } }));
  addService(objects, "web", ["w"], { task: { runtime: container({ mounts }) } });
  const exported = (release: string) =>
    containerOf(swarmStateForDocker(objects, 901n, release).get("task", "web-w")?.spec)?.mounts.map(
      ({ tmpfsOptions }) => tmpfsOptions?.options,
    );
  for (const release of ["20.10.24+dfsg1", "26.1.5"]) assert.deepEqual(exported(release), ["", "", exec]);
  for (const release of ["27.0.1", "28.5.2"]) assert.deepEqual(exported(release), ["null", "null", exec]);
});

test("what Skein's validators refuse is named", () => {
  const objects = dockerStore();
  const mount = (more: object) => ({
    runtime: container({ mounts: [{ type: Mount_Type.VOLUME, target: "/v", ...more }] }),
  });
  addService(objects, "fine", ["w"], { task: { ...mount({}), logDriver: { options: { "max-size": "1m" } } } });
  addService(objects, "plugin", [], { task: { runtime: { case: "generic", value: { kind: "plugin" } } } });
  addService(objects, "csi", [], { task: mount({ type: Mount_Type.CLUSTER }) });
  addService(objects, "ebs", [], { task: mount({ volumeOptions: { driverConfig: { name: "rexray" } } }) });
  addService(objects, "cloud", [], { task: { runtime: container(), logDriver: { name: "awslogs" } } });
  const network = (id: string, spec: object) =>
    objects.put("network", create(NetworkSchema, { id, spec: { annotations: { name: id }, ...spec } }));
  network("plain", { driverConfig: { name: "overlay", options: { encrypted: "" } } });
  network("weave", { driverConfig: { name: "weaveworks" } });
  network("ipam", { ipam: { driver: { name: "infoblox" } } });
  network("direct", { driverConfig: { name: "overlay", options: { dsr: "" } } });
  objects.put("secret", create(SecretSchema, { id: "s", spec: { driver: { name: "vault" } } }));
  const found = lines(unsupportedObjects(objects, undefined));
  const expected = [
    /service plugin: .*plugin runtime/,
    /service csi: .*cluster volumes/,
    /service cloud: .*awslogs/,
    /network weave: .*weaveworks/,
    /network ipam: .*infoblox/,
    /network direct: .*dsr/,
    /secret s: .*secret plugin vault/,
  ];
  assert.equal(found.length, expected.length, found.join("\n"));
  for (const [at, pattern] of expected.entries())
    assert.match(found[at] ?? "", new RegExp(`^refuse ${pattern.source}`));
});

test("other managers and changes in progress are refused, and outages are announced", () => {
  const objects = dockerStore();
  addService(objects, "spread", ["m", "w"]);
  assert.deepEqual(swarmHealth(objects, "m", ["m"]), []);
  addNode(objects, "m2", NodeRole.MANAGER);
  objects.put("node", create(NodeSchema, { id: "down", status: { state: NodeStatus_State.DOWN } }));
  objects.put("node", create(NodeSchema, { id: "new", certificate: { status: { state: 2 } } }));
  objects.put("cluster", create(ClusterSchema, { id: "c", rootCa: { rootRotation: {} } }));
  addService(objects, "db", ["m"]);
  addService(objects, "once", ["m", "w"], { task: { runtime: container(), restart: {} } });
  addService(objects, "panel", ["m2"], {
    task: { runtime: container(), placement: { constraints: ["node.role==manager"] } },
  });
  const { id, spec } = addService(objects, "busy", []);
  objects.put(
    "service",
    create(ServiceSchema, { id, spec, updateStatus: { state: UpdateStatus_UpdateState.UPDATING } }),
  );
  assert.deepEqual(lines(swarmHealth(objects, "m", ["m", "m2"])), [
    "refuse swarm: its root CA is being rotated",
    "refuse node m2: it is a manager too",
    "warn node down: it is not connected",
    "refuse node new: it is joining the swarm",
    "warn service db: all of its tasks run on this node, so it is unavailable until they have restarted",
    "warn service once: its restart condition is none, so once.1 on this node will not start again",
    "warn service panel: it must run on managers, so demoting the others stops panel.1",
    "refuse service busy: an update is in progress",
  ]);
});

test("going back refuses by name what Docker would run wrongly or unprotected", () => {
  const objects = dockerStore();
  const refused = [
    "skein.publish.address",
    "skein.policy.from",
    "skein.devices",
    "skein.placement.stay",
    "skein.future",
  ];
  for (const [at, label] of [...refused, "skein.drain.timeout", "team"].entries()) {
    addService(objects, `s${at}`, [], { annotations: { name: `s${at}`, labels: { [label]: "x" } } });
  }
  const network = (id: string, spec: object, ipam = {}) =>
    objects.put("network", create(NetworkSchema, { id, ipam, spec: { annotations: { name: id }, ...spec } }));
  network("esp", { driverConfig: { name: "overlay", options: { encrypted: "" } } });
  network("wg", { driverConfig: { name: "overlay", options: { encrypted: "wireguard" } } });
  network("six", { ipv6Enabled: true }, { configs: [{ subnet: "10.0.1.0/24" }, { subnet: "fd00::/64" }] });
  network("closed", { annotations: { name: "closed", labels: { "skein.policy.default": "deny" } } });
  assert.deepEqual(
    lines(swarmReturnFindings(objects, "m")).map((line) => line.replace(/, and .*/, "")),
    [
      "refuse network wg: Docker cannot encrypt it with WireGuard",
      "refuse network six: Docker's managers do not allocate its IPv6 addresses",
      "refuse network closed: Docker ignores its label skein.policy.default",
      ...refused.map((label, at) => `refuse service s${at}: Docker ignores its label ${label}`),
      "warn service s5: Docker ignores its label skein.drain.timeout",
    ],
  );
});

test("going back refuses a service that a command has pinned", () => {
  const objects = dockerStore();
  objects.put("service", create(ServiceSchema, { id: "db", spec: { annotations: { name: "db" } }, pinned: true }));
  assert.match(lines(swarmReturnFindings(objects, "m")).join(), /refuse service db: Docker ignores its pin/);
});

test("going back names the images that exist in no registry", () => {
  const objects = dockerStore();
  addService(objects, "built", [], { task: { runtime: container({ imagePin: { needsTransfer: true } }) } });
  addService(objects, "loaded", [], { task: { runtime: container({ imagePin: {} }) } });
  const problem = "its image app is in no registry, and Docker's nodes cannot fetch it from each other";
  assert.deepEqual(lines(swarmReturnFindings(objects, "m")), [
    `refuse service built: ${problem}`,
    `confirm service loaded: ${problem}`,
  ]);
});

test("the export refers to a renamed secret by its present name", () => {
  const objects = dockerStore();
  objects.put(
    "secret",
    create(SecretSchema, { id: "s", versionOf: "token", spec: { annotations: { name: "token.v1" } } }),
  );
  addService(objects, "web", ["w"], {
    task: { runtime: container({ secrets: [{ secretId: "s", secretName: "token" }] }) },
  });
  const back = swarmStateForDocker(objects, 901n, "28.5.2");
  const names = [back.get("service", "web")?.spec?.task, back.get("task", "web-w")?.spec].map(
    (spec) => containerOf(spec)?.secrets[0]?.secretName,
  );
  assert.deepEqual(names, ["token.v1", "token.v1"]);
});

test("going back names the devices that a task has through generic resources", () => {
  const objects = dockerStore();
  addService(objects, "train", ["w"]);
  const assignedGenericResources = ["/dev/dri/card0", "seat-1"].map((value) =>
    create(GenericResourceSchema, { resource: { case: "namedResourceSpec", value: { kind: "gpu", value } } }),
  );
  objects.put("task", { ...(objects.get("task", "train-w") ?? assert.fail()), assignedGenericResources });
  assert.deepEqual(lines(swarmReturnFindings(objects, "m")), [
    "confirm task train.1: Docker would start it without its devices /dev/dri/card0",
  ]);
});

test("a task with local data needs consent unless it cannot leave its node", () => {
  const objects = dockerStore();
  const add = (name: string, constraints: string[], more: object = {}) => {
    const runtime = container({ mounts: [{ type: Mount_Type.VOLUME, source: name, target: "/data" }] });
    addService(objects, name, ["m"], { task: { runtime, placement: { constraints } }, ...more });
  };
  add("free", [], { annotations: { name: "free", labels: { "skein.placement.stay": "false" } } });
  add("pinned", []);
  add("named", ["node.hostname==m"]);
  add("role", ["node.role==manager"]);
  add("nfs", []);
  add("global", [], { mode: { case: "global", value: {} } });
  const tasks = objects.all("task");
  const local = {
    runningTasks: new Set(tasks.map(({ id }) => id)),
    isOnThisHost: (source: string) => source !== "nfs",
  };
  const objectsOf = (findings: TakeoverFinding[]) => findings.map(({ verdict, object }) => `${verdict} ${object}`);
  assert.deepEqual(objectsOf(localDataFindings(tasks, local)), [
    "confirm service free",
    "confirm service pinned",
    "confirm service role",
  ]);
  assert.deepEqual(objectsOf(localDataFindings(tasks, local, objects)), ["confirm service free"]);
  assert.deepEqual(objectsOf(localDataFindings(tasks, local, objects, true)), ["warn service free"]);
  assert.match(
    localDataFindings(tasks, local)[0]?.remedy ?? "",
    /docker service update --constraint-add node\.id==m free/,
  );
});

test("a paused update asks for a rollback, and needs consent if its old tasks run on this node", () => {
  const objects = dockerStore();
  for (const node of ["m", "w"]) {
    const service = addService(objects, `on-${node}`, [node]);
    const spec = { ...service.spec, task: { runtime: container({ image: "broken" }) } } as MessageInitShape<
      typeof ServiceSpecSchema
    >;
    const updateStatus = { state: UpdateStatus_UpdateState.PAUSED };
    objects.put(
      "service",
      create(ServiceSchema, {
        id: service.id,
        spec: { ...spec, $typeName: undefined },
        specVersion: { index: 901n },
        updateStatus,
      }),
    );
  }
  const paused = swarmHealth(objects, "m", ["m"]).filter(({ problem }) => problem.includes("paused"));
  assert.deepEqual(
    paused.map(({ verdict, remedy }) => `${verdict} ${remedy}`),
    ["confirm run `docker service rollback on-m` first", "warn run `docker service rollback on-w` first"],
  );
});

const mounting = (source: string, more: object = {}, constraints: string[] = []) => ({
  task: {
    runtime: container({ mounts: [{ type: Mount_Type.VOLUME, source, target: "/db", ...more }] }),
    placement: { constraints },
  },
});
const labelled = (name: string, labels: Record<string, string>) => ({ annotations: { name, labels } });

function storeWithVolumes(): ObjectTables {
  const objects = dockerStore();
  const update = { order: UpdateConfig_UpdateOrder.START_FIRST };
  const nfs = { volumeOptions: { driverConfig: { options: { type: "nfs" } } } };
  addService(objects, "db", ["w"], mounting("data"));
  addService(objects, "cluster", ["m", "w"], mounting("member"));
  addService(objects, "site", ["m"], { ...mounting("uploads", {}, ["node.hostname==m"]), update });
  addService(objects, "nginx", ["m"], { ...mounting("uploads", { readonly: true }), update });
  addService(objects, "cache", ["w"], {
    ...mounting("cache"),
    ...labelled("cache", { "skein.placement.stay": "false" }),
    update,
  });
  addService(objects, "shared", ["w"], { ...mounting("nfs", nfs), update });
  addService(objects, "agent", ["m", "w"], { ...mounting("state"), mode: { case: "global", value: {} } });
  return objects;
}

test("the takeover lists the services that will be pinned or updated stop-first, and touches no task", async () => {
  const objects = storeWithVolumes();
  assert.deepEqual(
    announceDefaultPins(objects.all("service")).map(({ change }) => change.match(/will be (\w+).*: (.*)/)?.slice(1)),
    [
      ["pinned", "cluster, db, nginx, site"],
      ["updated", "site"],
    ],
  );
  assert.deepEqual(announceDefaultPins([]), []);
  assert.deepEqual(await dryRun(fromDocker(objects, self), "c", NOW), []);
});

test("going back, default pins are one confirmation in a swarm, and no finding on one host", () => {
  const objects = storeWithVolumes();
  objects.put("pin", create(PinRecordSchema, { id: "p", source: "data", pins: [{ source: "data", nodeId: "w" }] }));
  const obstacles = () => swarmReturnFindings(objects, "m").filter(({ verdict }) => verdict !== "warn");
  assert.match(lines(obstacles()).join("\n"), /^confirm swarm: Docker has no pins.*: cluster, db$/);
  assert.deepEqual(swarmStateForDocker(objects, 901n, "28.5.2").all("pin"), []);
  const checked = objects
    .tasksOfNode("m")
    .filter(({ slot }) => slot > 0n)
    .map((task) => ({ ...task, startCheck: create(StartCheckSchema) }));
  assert.match(lines(lostPinsOnWorker(checked)).join("\n"), /^confirm swarm: .*: cluster, nginx$/);
  objects.remove("node", "w");
  assert.deepEqual(obstacles(), []);
});

test("going back needs a confirmation for a database in an anonymous volume", () => {
  const objects = dockerStore();
  addService(objects, "db", ["m"], {});
  const database = { server: "PostgreSQL", mounts: [{ target: "/pg", anonymousVolume: "abc" }, { target: "/named" }] };
  const status = create(TaskStatusSchema, { state: TaskState.RUNNING, mounts: { database } });
  const findings = hiddenImageVolumes([{ ...(objects.get("task", "db-m") ?? assert.fail()), status }], undefined);
  assert.deepEqual(
    findings.map(({ verdict, remedy }) => `${verdict}: ${remedy}`),
    ["confirm: add the mount type=volume,source=abc,target=/pg, or accept this"],
  );
});

test("going back refuses a service whose volume holds its image's VOLUME, until that path has a mount", () => {
  const objects = dockerStore();
  const report = (id: string, heldImageVolumes: string[]) => {
    const status = create(TaskStatusSchema, { state: TaskState.RUNNING, mounts: { heldImageVolumes } });
    objects.put("task", { ...(objects.get("task", id) ?? assert.fail()), status });
  };
  addService(objects, "running", ["w"], mounting("remote"));
  report("running-w", ["/db/data"]);
  addService(objects, "other-image", ["m"], mounting("data"));
  report("other-image-m", []);
  addService(objects, "stopped", [], mounting("data"));
  const mounts = ["/db", "/db/data"].map((target) => ({ type: Mount_Type.VOLUME, source: "data", target }));
  addService(objects, "corrected", [], { task: { runtime: container({ mounts }) } });
  const heldImageVolumes = new Map(["data", "unused"].map((name) => [name, ["/db/data"]]));
  const local = { runningTasks: new Set<string>(), isOnThisHost: () => true, heldImageVolumes };
  const findings = hiddenImageVolumes(objects.all("task"), local, objects);
  assert.deepEqual(
    findings.map(({ verdict, object }) => `${verdict} ${object}`),
    ["refuse service running", "refuse service stopped", "confirm volume unused"],
  );
  assert.match(findings[0]?.remedy ?? "", /source=remote,target=\/db\/data,volume-subpath=data /);
});
