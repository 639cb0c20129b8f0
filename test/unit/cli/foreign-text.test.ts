/** Text from a container, an image or another node stays text in whatever Skein prints or generates. */
import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import { once } from "node:events";
import { globSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { create, toBinary } from "@bufbuild/protobuf";
import { EndpointRecordSchema } from "#proto/docker/networkdb/records_pb.js";
import { createLogger } from "../../../src/base/log.ts";
import { fields, table } from "../../../src/cli/show/table.ts";
import { aboutHost, finding, warningOf } from "../../../src/diagnostics/health/findings.ts";
import { byLabel, exposition } from "../../../src/diagnostics/metrics/text.ts";
import { decodeEndpoint } from "../../../src/network/discovery/records.ts";
import { hostsFile, resolvConf } from "../../../src/network/dns/files.ts";

const root = join(import.meta.dirname, "../../..");
const FOREIGN = 'a"\u001b[2J\u009b\u007f\u202e\u2028\r\nforged';
const nodeDown = (name: string) => finding("node-down", aboutHost(name), { what: "node is down", why: name });

function assertInert(text: string): void {
  assert.match(text, /forged/);
  assert.doesNotMatch(text, /^forged|[^\P{Cc}\n\t]|[\u202e\u2028]/mu);
}

test("foreign text adds no line or control character to tables, warnings, logs, metrics and files", () => {
  const logged: string[] = [];
  createLogger((line) => logged.push(line)).info(FOREIGN, { [FOREIGN]: new Error(FOREIGN) });
  const dns = { servers: [FOREIGN], search: [FOREIGN], options: [FOREIGN] };
  const extraHosts = [`${FOREIGN}:10.0.0.2`];
  for (const text of [
    table(["NAME"], [[FOREIGN]]),
    fields([["Name", FOREIGN]]),
    warningOf(nodeDown(FOREIGN)),
    logged.join(),
    exposition([byLabel("gauge", "up", "Help.", "node", [[FOREIGN, 1]])]),
    resolvConf("direct", dns, dns),
    hostsFile({ hostname: FOREIGN, domainname: FOREIGN, addresses: ["10.0.0.1"], extraHosts, hostGateway: [] }),
  ])
    assertInert(text);
});

test("a command escapes foreign text, and its JSON keeps the value", async (t) => {
  const dir = mkdtempSync(join(tmpdir(), "skein-text-"));
  const report = { scope: "swarm", host: FOREIGN, checks: [], notes: [FOREIGN], findings: [nodeDown(FOREIGN)] };
  const engine = createServer((_request, response) => response.end(JSON.stringify(report)));
  t.after(() => engine.close(() => rmSync(dir, { recursive: true })));
  await once(engine.listen(join(dir, "socket")), "listening");
  const command = [join(root, "src/cli/main.ts"), "doctor", "--host", `unix://${dir}/socket`];
  const doctor = (...flags: string[]) =>
    new Promise<string>((resolve) => execFile(process.execPath, [...command, ...flags], (_, out) => resolve(out)));
  assertInert(await doctor());
  const json = await doctor("--json");
  assertInert(json);
  assert.equal(JSON.parse(json).host, FOREIGN);
});

test("commands print only through the functions that escape", () => {
  const writesDirectly = (file: string) =>
    /process\.std(?:out|err)\)?\.write\(/.test(readFileSync(join(root, file), "utf8"));
  assert.deepEqual(globSync("src/cli/**/*.ts", { cwd: root }).filter(writesDirectly), ["src/cli/output.ts"]);
});

test("a node's name is one argument of a suggested command", () => {
  for (const name of ["worker-1", "a; echo b", "$(echo b)", "a' 'b", "*"]) {
    const [, argument] = /`skein hosts remove (.*) --lost`/.exec(nodeDown(name).remedy) ?? [];
    assert.equal(execFileSync("sh", ["-c", `printf '<%s>' ${argument}`], { encoding: "utf8" }), `<${name}>`);
  }
});

test("only addresses from another node's records reach the nftables rules", () => {
  const text = "10.0.0.1 } ; forged";
  const decode = (endpointIp: string) => {
    const record = create(EndpointRecordSchema, {
      name: "web",
      serviceId: "s",
      endpointIp,
      virtualIp: text,
      localAddresses: [text],
      restrictedPorts: [
        { port: { targetPort: 80, publishedPort: 80 }, bound: true, addresses: [`10.0.0.0/8 ${text}`] },
      ],
    });
    return decodeEndpoint("e", toBinary(EndpointRecordSchema, record), { address: "10.0.0.9", name: "node" });
  };
  assert.equal(decode(text), undefined);
  assert.doesNotMatch(JSON.stringify(decode("10.0.0.2")), /forged/);
});
