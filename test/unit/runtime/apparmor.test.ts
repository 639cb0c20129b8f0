import assert from "node:assert/strict";
import { test } from "node:test";
import { AppArmor, profileOf, profileText } from "../../../src/runtime/apparmor.ts";
import { nullLogger } from "../../../src/base/log.ts";

const there = { enabled: true, profile: "skein-default", missing: "" };
const absent = { enabled: false, profile: "", missing: "no AppArmor" };

test("which profile a container gets", () => {
  assert.equal(profileOf({}, there), "skein-default");
  assert.equal(profileOf({ privileged: true }, there), "unconfined");
  assert.equal(profileOf({ apparmorProfile: "unconfined" }, there), "unconfined");
  assert.equal(profileOf({ apparmorProfile: "docker-default", privileged: true }, there), "skein-default");
  assert.equal(profileOf({ apparmorProfile: "mine", privileged: true }, there), "mine");
  assert.equal(profileOf({ apparmorProfile: "mine" }, absent), "");
});

test("the profile includes only the AppArmor files that the host has", () => {
  assert.match(
    profileText("unconfined", () => true),
    /^abi <abi\/3\.0>,\n#include <tunables\/global>\n/,
  );
  assert.match(
    profileText("engine", () => false),
    /^\n@\{PROC\}=\/proc\/\n[\s\S]*peer="engine",/,
  );
});

test("the profile lets a stacked exec be signalled and traced, and denies vsock and obsolete sockets", () => {
  const lines = profileText("unconfined", () => true).split(/\n */);
  for (const rule of [
    'signal (send,receive) peer="skein-default//&unconfined",',
    'ptrace (trace,tracedby,read,readby) peer="skein-default//&unconfined",',
    ...["alg", "vsock", "ax25", "caif"].map((family) => `deny network ${family},`),
  ])
    assert.ok(lines.includes(rule), rule);
});

const engine = new AppArmor(nullLogger);
test("without AppArmor a profile is refused by its name", { skip: engine.enabled && "there is AppArmor" }, async () => {
  assert.equal(await engine.ready({ apparmorProfile: "docker-default" }), undefined);
  assert.equal(await engine.ready({ apparmorProfile: "unconfined" }), undefined);
  await assert.rejects(engine.ready({ apparmorProfile: "mine" }), {
    code: "invalid",
    message: /apparmor=mine: .*AppArmor/,
  });
});
