import assert from "node:assert/strict";
import { test } from "node:test";
import { finding, theSwarm } from "../../../../src/diagnostics/health/findings.ts";
import { httpsFindings } from "../../../../src/diagnostics/health/https-findings.ts";
import { redactedTexts } from "../../../../src/diagnostics/health/redaction.ts";

test("an alert keeps Skein's own sentence, and names the kind of a problem whose text is redacted", () => {
  const outdatedProxies = [{ nodeId: "n1", node: "manager-1", reason: "hunter2: connection refused" }];
  const [outdated = assert.fail()] = httpsFindings({ domains: [], outdatedProxies } as never);
  assert.deepEqual(redactedTexts(outdated), { what: outdated.what, why: "connection refused; [redacted]" });
  assert.equal(redactedTexts(finding("swarm-error", theSwarm, { what: "hunter2" })).what, "swarm-error: [redacted]");
});
