/** The secrets that the managers keep for themselves. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { SecretSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { SecretReferenceSchema } from "#proto/docker/swarmkit/types_pb.js";
import { AssignmentSet } from "../../../../src/swarm/manager/serving/dispatcher/assignments.ts";
import {
  forwardedWrites,
  performWrite,
  writeError,
} from "../../../../src/swarm/manager/membership/leadership/writes.ts";
import { ObjectTables } from "../../../../src/swarm/store/memory.ts";
import { swarmStateForDocker } from "../../../../src/takeover/swarm/convert.ts";
import { containerOf, swarmOf } from "../support/changes.ts";

test("a follower creates, replaces and removes an internal secret, optionally at a known version", async (t) => {
  const { control } = await swarmOf(t, ["n1"]);
  const { putInternalSecret } = forwardedWrites(async (request) => {
    const { error, id } = await performWrite(control, request, () => 0n);
    if (error) throw writeError(error);
    return id;
  }, control);
  const stored = () => control.internalSecrets("a/").map(({ name, data }) => `${name}=${Buffer.from(data)}`);
  await putInternalSecret("a/key", Buffer.from("first"), 0n);
  await putInternalSecret("b/key", Buffer.from("other"));
  await assert.rejects(putInternalSecret("a/key", Buffer.from("lost"), 0n), /out of sequence/);
  await putInternalSecret("a/key", Buffer.from("second"), control.internalSecrets("a/")[0]?.version);
  await putInternalSecret("a/key", Buffer.from("third"));
  assert.deepEqual(stored(), ["a/key=third"]);
  await putInternalSecret("a/key", undefined);
  await putInternalSecret("a/key", undefined);
  assert.deepEqual(stored(), []);
});

test("users, nodes and Docker never get an internal secret", async (t) => {
  const world = await swarmOf(t, ["n1"]);
  const { control, store } = world;
  const web = await world.deploy("web", 1);
  const events: string[] = [];
  control.onChange(({ kind }) => events.push(kind));
  await control.putInternalSecret("key", Buffer.from("private"));
  const [secret] = store.view.all("secret");
  assert.ok(secret?.spec?.annotations);
  const { id, spec } = secret;
  assert.deepEqual([control.secrets(), control.secret(id), events], [[], undefined, []]);
  assert.equal(control.named("secret", secret.spec.annotations.name), undefined);
  await assert.rejects(control.createSecret(create(SecretSpecSchema, spec)), /invalid name/);

  const secrets = [create(SecretReferenceSchema, { secretId: id, secretName: "key" })];
  await assert.rejects(
    world.update(web, (next) => Object.assign(containerOf(next), { secrets })),
    /secret not found: key/,
  );
  // An older leader would have accepted that update.
  const view = new ObjectTables();
  const task = structuredClone(store.view.all("task")[0]);
  assert.ok(task?.spec?.runtime.case === "container");
  task.spec.runtime.value.secrets = secrets;
  view.put("task", task);
  view.put("secret", secret);
  const { changes } = new AssignmentSet("n1").complete(view);
  assert.deepEqual(
    changes.map(({ assignment }) => assignment?.item.case),
    ["task"],
  );
  assert.deepEqual(swarmStateForDocker(store.view, 900n, "28.5.2").all("secret"), []);
});
