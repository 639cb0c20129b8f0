import assert from "node:assert/strict";
import { test } from "node:test";
import { redactToErrorCodes } from "../../../../src/base/redaction/error-codes.ts";
import { redactedReport, rules } from "../../../../src/cli/doctor/redact.ts";
import { markedSpec, MARKER, markedText } from "../../../support/marked-spec.ts";
import { random } from "../../../support/random.ts";
import { redact } from "../../../../src/base/redaction/allow-list.ts";

test("no user-supplied string other than a name is in the bundle, however it is typed or quoted", () => {
  for (let seed = 1; seed <= 300; seed++) {
    const below = random(seed);
    const [spec, text] = [markedSpec(below), () => markedText(below)];
    const message = () => `failed: exec ${JSON.stringify(text())}: permission denied; ${text().toUpperCase()}`;
    const finding = (check: string, kind: string) => ({
      id: message(),
      code: "any",
      check,
      kind,
      what: kind === "service" ? "does not run" : message(),
      why: message(),
    });
    const { Labels } = spec;
    const documents = [
      redact(
        {
          Spec: spec,
          PreviousSpec: spec,
          Endpoint: { Spec: spec.EndpointSpec },
          UpdateStatus: { Message: message() },
          Future: text(),
        },
        rules.services,
      ),
      redact([{ Spec: spec.TaskTemplate, Labels, Status: { Err: message(), Message: message() } }], rules.tasks),
      redact([{ Spec: { Labels }, Status: { Message: message() }, Description: { Engine: { Labels } } }], rules.nodes),
      redact(
        [{ Labels, Options: Labels, IPAM: { Options: Labels, Config: [{ AuxiliaryAddresses: Labels }] } }],
        rules.networks,
      ),
      redact(
        [{ Labels, Command: text(), Image: `me:${text()}@host/app`, Mounts: [{ Source: text() }] }],
        rules.containers,
      ),
      redact(
        [{ action: `exec_start: ${text()}`, attributes: { ...Labels, error: message(), warning: message() } }],
        rules.events,
      ),
      redact({ Warnings: [message()], HttpProxy: text(), Swarm: { Error: message() } }, rules.info),
      redact(
        { warnings: [message()], problems: [{ check: "host", text: message() }], swarm: { error: message() } },
        rules.status,
      ),
      redactedReport({
        findings: [finding("services", "service"), finding("volumes", "service"), finding("host", "node")],
      } as never),
    ];
    assert.doesNotMatch(JSON.stringify(documents), new RegExp(MARKER, "i"), `seed ${seed}`);
  }
});

test("names, Skein's own labels and error codes stay", () => {
  const ContainerSpec = {
    Image: "registry.example.com:5000/shop/db:16",
    Env: ["HOST=data", "DB_PASSWORD:value"],
    Labels: { "com.docker.stack.namespace": "shop", "skein.policy.from": "api", note: "private" },
    Mounts: [{ Type: "volume", Source: "data", Target: "/data" }],
  };
  const Placement = { Constraints: ["node.role == manager", "node.labels.zone==a"] };
  assert.deepEqual(redact({ Spec: { ContainerSpec, Placement } }, rules.tasks), {
    Spec: {
      Placement: { Constraints: ["node.role == manager", "node.labels.zone==[redacted]"] },
      ContainerSpec: {
        Image: ContainerSpec.Image,
        Env: ["HOST=[redacted]", "[redacted]"],
        Labels: { ...ContainerSpec.Labels, note: "[redacted]" },
        Mounts: [{ Type: "volume", Source: "data", Target: "[redacted]" }],
      },
    },
  });
  assert.deepEqual(
    ["task: non-zero exit (137): killed: out of memory (limit 16 MiB)", 'mount "x": EACCES', "started", "other"].map(
      redactToErrorCodes,
    ),
    [
      "task: non-zero exit (137); out of memory (limit 16 MiB); [redacted]",
      "EACCES; [redacted]",
      "started",
      "[redacted]",
    ],
  );
});
