import assert from "node:assert/strict";
import { test } from "node:test";
import { readLock } from "../../../../packaging/lock.ts";
import { unsupportedPrograms } from "../../../../src/diagnostics/doctor/program-support.ts";
import { aboutHost, hostFindings } from "../../../../src/diagnostics/health/findings.ts";

const noteOn = (time: string, versions: Record<string, string>) =>
  unsupportedPrograms(versions, Date.parse(time))[0]?.text;

test("a program is named from the day after its support ends", () => {
  const versions = { containerd: "v2.1.9", runc: "1.3.6+ds1" };
  assert.equal(noteOn("2026-07-03T23:59Z", versions), undefined);
  assert.equal(noteOn("2026-07-04", versions), "upstream support has ended for containerd 2.1 (2026-07-03)");
  assert.match(noteOn("2027-01-01", versions) ?? "", /containerd 2\.1 .* and runc 1\.3 /);
});

test("supported, unknown and unreadable versions are not named", () => {
  for (const containerd of ["2.3.9", "2.10.0", "", "dev"])
    assert.equal(noteOn("2027-01-01", { containerd, crun: "1.3" }), undefined);
});

test("the locked containerd has a date, and its end is not a finding", () => {
  const containerd = readLock().packages.amd64.containerd?.version ?? "";
  const problems = unsupportedPrograms({ containerd }, Date.parse("2100-01-01"));
  assert.equal(problems.length, 1);
  assert.deepEqual(hostFindings(aboutHost("a"), problems), []);
});
