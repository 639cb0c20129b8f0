import assert from "node:assert/strict";
import { test } from "node:test";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { ContainerSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { containerCreate } from "../../../../src/engine/swarm/container.ts";
import { withDevices } from "../../../../src/engine/swarm/task-devices.ts";
import { named } from "../../../../src/swarm/manager/deciding/scheduler/generic.ts";
import { containerLabelProblem, labelProblem } from "../../../../src/base/labels/validate.ts";

function devicesOf(init: MessageInitShape<typeof TaskSchema>) {
  const task = create(TaskSchema, init);
  const request = containerCreate(task, create(ContainerSpecSchema, { image: "a" }), { attachments: [], files: [] });
  const policy = { allowed: ["/dev/dri"], resources: [{ kind: "serial", value: "/dev/ttyUSB0" }] };
  return withDevices(request, task, policy).hostConfig.Devices.map(({ PathOnHost }) => PathOnHost);
}

test("a node delivers only the devices that it allows or declares, whatever the managers assign", () => {
  const labelled = (value: string) => ({ serviceAnnotations: { labels: { "skein.devices": value } } });
  const given = (kind: string, name: string) => ({ assignedGenericResources: [named(kind, name)] });
  assert.deepEqual(devicesOf({ ...labelled("/dev/dri"), ...given("serial", "/dev/ttyUSB0") }), [
    "/dev/ttyUSB0",
    "/dev/dri",
  ]);
  assert.deepEqual(devicesOf(given("gpu", "GPU-1")), [], "a plain name is only counted");
  assert.throws(() => devicesOf(labelled("/dev/sda")), /device \/dev\/sda is not allowed on this node/);
  assert.throws(() => devicesOf(labelled("/dev/ttyUSB0")), /not allowed/, "an exclusive device is not shared");
  assert.throws(() => devicesOf(labelled("/dev/dri/../sda")), /invalid value/);
  assert.throws(() => devicesOf(given("serial", "/dev/sda")), /serial=\/dev\/sda is not declared on this node/);
});

test("misspelt and misplaced image and device labels are refused", () => {
  const problem = (service: Record<string, string>, container = {}) =>
    labelProblem("service", service) ?? containerLabelProblem(container, {}, service) ?? "";
  assert.equal(
    problem({ "skein.devices": "/dev/dri, /dev/a:/dev/b:r,a.com/gpu=0:1", "skein.image.source": "node" }),
    "",
  );
  assert.match(problem({ "skein.Devices": "/dev/dri" }), /did you mean skein.devices\?/);
  assert.match(problem({ "skein.image.sorce": "node" }), /did you mean skein.image.source\?/);
  assert.match(problem({ "skein.image.source": "peer" }), /must be auto or swarm or node/);
  assert.match(problem({}, { "skein.image.source": "node" }), /is a service label/);
  for (const value of ["/etc/shadow", "/dev", "/dev/a,", "/dev/a:x", "gpu=0"]) {
    assert.match(problem({ "skein.devices": value }), /invalid value/, value);
  }
});
