/**
 * A DNS server on a lab's bridge that returns NXDOMAIN for every name, so that containers and Docker's pulls do not
 * wait for timeouts.
 */
import assert from "node:assert/strict";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import type { TestLab } from "../../support/lab.ts";

/** Configures it as every host's DNS server until the result is disposed of. */
export async function serveNoNames(lab: TestLab): Promise<Disposable> {
  const server = createSocket("udp4", (question, from) => {
    if (question.length < 12) return;
    const answer = Buffer.from(question);
    // Set the response flags with NXDOMAIN; the question section is echoed.
    answer.writeUInt16BE(0x8183, 2);
    server.send(answer, from.port, from.address);
  });
  const { gateway, hosts } = lab.lab.spec;
  server.bind(53, gateway);
  await once(server, "listening");
  for (const { name, runDir } of hosts) {
    const file = `${runDir}/resolv.conf`;
    writeFileSync(file, `nameserver ${gateway}\n`);
    assert.equal((await lab.in(name, "mount", "--bind", file, "/etc/resolv.conf")).code, 0);
  }
  return { [Symbol.dispose]: () => server.close() };
}
