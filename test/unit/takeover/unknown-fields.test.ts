/** What a newer Docker has and Skein does not know needs the user's consent, unless it has its zero value. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create, type Message } from "@bufbuild/protobuf";
import { WireType } from "@bufbuild/protobuf/wire";
import {
  ClusterSchema,
  ConfigSchema,
  NetworkSchema,
  NodeSchema,
  SecretSchema,
  ServiceSchema,
  TaskSchema,
} from "#proto/docker/swarmkit/objects_pb.js";
import { ContainerSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { MountSchema, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { MAX_API } from "../../../src/api/http/version.ts";
import { withValue } from "../../../src/base/collections/object.ts";
import type { Decoder } from "../../../src/base/go-json.ts";
import { ObjectTables } from "../../../src/swarm/store/memory.ts";
import {
  engineInfo,
  inspectedContainer,
  inspectedNetwork,
  inspectedVolume,
  listedImage,
} from "../../../src/takeover/inventory.ts";
import type { TakeoverFinding } from "../../../src/takeover/swarm/types.ts";
import { unknownSwarmFields } from "../../../src/takeover/swarm/unknown-fields.ts";
import { unknownFieldFindings } from "../../../src/takeover/unknown-fields.ts";

const lines = (findings: TakeoverFinding[]) =>
  findings.map(
    ({ verdict, object, problem }) => `${verdict} ${object}: ${/(?:field|API) ([^,]*),/.exec(problem)?.[1]}`,
  );

const ordinary = {
  version: { ApiVersion: MAX_API },
  container: {
    Id: "c",
    Name: "/web",
    LogPath: "/log",
    State: { Running: true, Pid: 7 },
    Config: { Labels: { Any: "1" }, ExposedPorts: { "80/tcp": {} } },
    NetworkSettings: { SandboxKey: "/ns", Networks: { "a.b": { NetworkID: "n", DNSNames: ["web"] } } },
  },
  network: { Id: "n", Name: "net", Containers: { c: { Name: "web" } } },
  image: { Id: "i", RepoTags: ["app:1"], Os: "linux", Config: { Cmd: ["sh"] } },
  volume: { Name: "data", Mountpoint: "/data", Status: { Any: 1 } },
  plugin: { Name: "nfs" },
};

async function found(kind: keyof typeof ordinary, path: readonly string[], value: unknown): Promise<string[]> {
  const all = { ...ordinary, [kind]: withValue(ordinary[kind], path, value) };
  const routes: Record<string, unknown> = {
    "/version": all.version,
    "/containers/c/json": all.container,
    "/networks/n": all.network,
    "/images/i/json": all.image,
    "/volumes": { Volumes: [all.volume] },
    "/plugins": [all.plugin],
  };
  const get = async <T>(route: string, decode: Decoder<T>) => decode(routes[route] ?? assert.fail(route), "");
  const inventory = {
    info: engineInfo({}, ""),
    containers: [inspectedContainer(all.container, "")],
    tasks: [],
    others: [],
    networks: [inspectedNetwork(all.network, "")],
    volumes: [inspectedVolume(all.volume, "")],
  };
  return lines(await unknownFieldFindings({ get, find: get }, inventory, [listedImage(all.image, "")]));
}

test("an unknown field is found in every kind of object, at any depth", async () => {
  const places = [
    ["container", "web", "New"],
    ["container", "web", "HostConfig", "New"],
    ["container", "web", "Config", "Healthcheck", "New"],
    ["container", "web", "NetworkSettings", "Networks", "a.b", "New"],
    ["network", "net", "IPAM", "New"],
    ["image", "app:1", "Config", "New"],
    ["volume", "data", "New"],
    ["plugin", "nfs", "Config", "Linux", "New"],
  ] as const;
  for (const [kind, name, ...path] of places) {
    for (const value of [63, true, "a", [0], { Limit: 1 }, { "/data": {} }])
      assert.deepEqual(await found(kind, path, value), [`confirm ${kind} ${name}: ${path.join(".")}`]);
    for (const zero of [0, false, "", null, [], {}, { Limit: 0, Inner: { On: false } }])
      assert.deepEqual(await found(kind, path, zero), []);
  }
  assert.deepEqual(await found("container", ["HostConfig", "Mounts"], [{}, { BindOptions: { New: true } }]), [
    "confirm container web: HostConfig.Mounts.BindOptions.New",
  ]);
});

test("only a newer API version needs consent", async () => {
  assert.deepEqual(await found("version", ["ApiVersion"], "1.41"), []);
  assert.deepEqual(await found("version", ["ApiVersion"], "1.100"), [
    `confirm Docker: 1.100 is newer than Skein's ${MAX_API}`,
  ]);
});

test("unknown fields and enum values of the swarm's objects are found", () => {
  const inStore = (data: Uint8Array, type: number) => {
    const newer = <T extends Message>(message: T): T => ({
      ...message,
      $unknown: [{ no: 77, wireType: WireType.Varint, data }],
    });
    const container = newer(create(ContainerSpecSchema, { mounts: [create(MountSchema, { type })] }));
    const runtime = { case: "container", value: container } as const;
    const objects = new ObjectTables();
    objects.put("cluster", newer(create(ClusterSchema, { id: "c" })));
    objects.put("node", newer(create(NodeSchema, { id: "m" })));
    objects.put("network", newer(create(NetworkSchema, { id: "net" })));
    objects.put("service", create(ServiceSchema, { id: "web", spec: { task: { runtime } } }));
    objects.put("secret", newer(create(SecretSchema, { id: "key" })));
    objects.put("config", newer(create(ConfigSchema, { id: "site" })));
    const task = { serviceId: "db", serviceAnnotations: { name: "db" } };
    objects.put("task", newer(create(TaskSchema, { ...task, id: "1", desiredState: TaskState.RUNNING })));
    objects.put("task", newer(create(TaskSchema, { id: "2", desiredState: TaskState.SHUTDOWN })));
    return lines(unknownSwarmFields(objects));
  };
  assert.deepEqual(inStore(Uint8Array.of(0), 1), []);
  assert.deepEqual(inStore(Uint8Array.of(1), 42), [
    "confirm swarm: 77 of Cluster",
    "confirm node m: 77 of Node",
    "confirm network net: 77 of Network",
    "confirm service web: 77 of ContainerSpec",
    "confirm service web: Mount.type=42",
    "confirm secret key: 77 of Secret",
    "confirm config site: 77 of Config",
    "confirm service db: 77 of Task",
  ]);
});
