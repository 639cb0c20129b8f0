import assert from "node:assert/strict";
import { test } from "node:test";
import { findingId, requireConsent } from "../../../src/takeover/consent.ts";
import { unknownField, warn } from "../../../src/takeover/swarm/findings.ts";

const first = unknownField("container web", "HostConfig.Future");
const findings = [first, unknownField("container db", "HostConfig.Future"), warn("swarm", "it changes", "none")];
const ids = findings.map(findingId);

test("accepting one finding accepts no other", () => {
  assert.throws(() => requireConsent(findings, [findingId(first)], "Docker"), {
    message: `some findings need your consent (${ids[1]}); Docker is unchanged`,
  });
  const later = unknownField("container web", "HostConfig.Other");
  assert.throws(() => requireConsent([...findings, later], ids, "Docker"), new RegExp(findingId(later)));
});

test("a warning needs no consent, and --accept gives it to all", () => {
  assert.doesNotThrow(() => requireConsent(findings, ids.slice(0, 2), "Docker"));
  assert.doesNotThrow(() => requireConsent(findings, true, "Docker"));
});
