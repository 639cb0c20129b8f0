import assert from "node:assert/strict";
import { test } from "node:test";
import { securityOptions } from "../../../../../src/engine/containers/config/validate.ts";

test("security options", () => {
  assert.equal(securityOptions(["no-new-privileges"]).noNewPrivileges, true);
  assert.equal(securityOptions(["seccomp=unconfined"]).seccompUnconfined, true);
  assert.equal(securityOptions(["apparmor=mine"]).apparmorProfile, "mine");
  assert.throws(() => securityOptions(["label=colour:x"]), /bad label option "colour:x"/);
});
