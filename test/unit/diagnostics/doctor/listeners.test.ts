/** Which published ports without a listener become a problem for alerts and metrics. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { alertReport } from "../../../../src/diagnostics/alerts/messages.ts";
import { aboutHost, hostFindings } from "../../../../src/diagnostics/health/findings.ts";
import { listenerProblems } from "../../../../src/diagnostics/doctor/listeners.ts";

const task = {
  container: "web.1.a",
  service: { id: "s1", name: "web" },
  protocol: "tcp" as const,
  isPartial: false,
  unserved: [{ published: 8080, target: 80 }],
  sockets: [{ address: "127.0.0.1", port: 80 }],
};
const findings = (...failing: object[]) =>
  hostFindings(
    aboutHost("n1"),
    listenerProblems({ published: 9, failing: failing.map((own) => ({ ...task, ...own })) }),
  );

test("a service that serves none of its ports is one error, whose alert names the address", () => {
  assert.deepEqual(
    findings({}, { container: "web.2.b" })
      .map((found) => alertReport(found))
      .map(({ code, level, what }) => [code, level, what]),
    [
      [
        "listener-address",
        "bad",
        "nothing receives connections to port 80/tcp of service web, which listens on 127.0.0.1:80",
      ],
    ],
  );
  assert.equal(findings({ sockets: [] })[0]?.code, "listener-missing");
});

test("the problem stays the same when its task or its other sockets change", () => {
  const [before] = findings({ sockets: [] });
  assert.deepEqual(findings({ container: "web.1.c", sockets: [{ address: "0.0.0.0", port: 41234 }] }), [before]);
});

test("a service that uses only some of its ports, and a plain container, are no problem", () => {
  assert.deepEqual(findings({ isPartial: true }, { service: undefined }), []);
});
