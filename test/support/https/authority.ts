/** A CA and a name server for one lab. Both listen on the lab's gateway, and neither asks any other server. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { get } from "node:https";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { writeCertificates } from "../certificates.ts";
import type { TestLab } from "../lab.ts";
import { despiteErrors, eventually } from "../wait.ts";
import { pebbleProgram } from "./images.ts";

/** Answers A queries from `records`, and becomes every host's name server. */
export async function serveNames(
  lab: TestLab,
  records: ReadonlyMap<string, readonly string[]>,
): Promise<AsyncDisposable> {
  const answer = (query: Buffer): Buffer => {
    const labels: string[] = [];
    let end = 12;
    for (let length = query[end] ?? 0; length > 0; length = query[end] ?? 0) {
      labels.push(query.toString("latin1", end + 1, end + 1 + length).toLowerCase());
      end += length + 1;
    }
    const known = records.get(labels.join("."));
    const addresses = query.readUInt16BE(end + 1) === 1 ? (known ?? []) : [];
    const head = Buffer.from(query.subarray(0, end + 5));
    head.set([0x85, known ? 0x80 : 0x83, 0, 1, 0, addresses.length, 0, 0, 0, 0], 2);
    const record = (address: string) =>
      Buffer.from([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, ...address.split(".").map(Number)]);
    return Buffer.concat([head, ...addresses.map(record)]);
  };
  const udp = createSocket("udp4", (query, from) => udp.send(answer(query), from.port, from.address));
  const tcp = createServer((socket) => {
    socket.on("error", () => {});
    socket.on("data", (framed: Buffer) => {
      const response = answer(framed.subarray(2));
      socket.write(Buffer.concat([Buffer.from([response.length >> 8, response.length & 0xff]), response]));
    });
  });
  const { gateway, hosts } = lab.lab.spec;
  await Promise.all([once(udp.bind(53, gateway), "listening"), once(tcp.listen(53, gateway), "listening")]);
  for (const { name, runDir } of hosts) {
    writeFileSync(`${runDir}/resolv.conf`, `nameserver ${gateway}\n`);
    assert.equal((await lab.in(name, "mount", "--bind", `${runDir}/resolv.conf`, "/etc/resolv.conf")).code, 0);
  }
  return {
    async [Symbol.asyncDispose]() {
      udp.close();
      tcp.close();
      for (const { name } of hosts) await lab.in(name, "umount", "/etc/resolv.conf");
    },
  };
}

export interface Pebble extends Disposable {
  /** The flags of `skein https enable` that choose this CA. */
  readonly flags: readonly string[];
  readonly directory: string;
  /** The file with the root of the directory's own certificate. */
  readonly caFile: string;
  /** The root of the certificates that it issues. */
  readonly root: string;
  orders(): number;
  /** Calls the listener once, when the next order arrives. */
  onOrder(listener: () => void): void;
}

export async function startPebble(lab: TestLab, port: number, validitySeconds = 90 * 86_400): Promise<Pebble> {
  const { gateway } = lab.lab.spec;
  const dir = mkdtempSync(join(tmpdir(), "skein-pebble-"));
  const { server } = await writeCertificates(dir, ["server"], [gateway]);
  const pebble = {
    listenAddress: `${gateway}:${port}`,
    managementListenAddress: `${gateway}:${port + 1}`,
    certificate: server.cert,
    privateKey: server.key,
    httpPort: 80,
    tlsPort: 443,
    retryAfter: { authz: 1, order: 1 },
    profiles: { default: { description: "default", validityPeriod: validitySeconds } },
  };
  writeFileSync(join(dir, "config.json"), JSON.stringify({ pebble }));
  const child = spawn(pebbleProgram, ["-config", join(dir, "config.json"), "-dnsserver", `${gateway}:53`], {
    env: { PEBBLE_VA_NOSLEEP: "1", PEBBLE_WFE_NONCEREJECT: "0", PEBBLE_AUTHZREUSE: "0" },
    stdio: ["ignore", "pipe", "inherit"],
  });
  let log = "";
  const listeners: (() => void)[] = [];
  child.stdout.setEncoding("utf8").on("data", (lines: string) => {
    log += lines;
    if (lines.includes("Added order")) for (const listener of listeners.splice(0)) listener();
  });
  const readRoot = () =>
    new Promise<string>((resolve, reject) => {
      const options = { ca: readFileSync(server.ca), agent: false };
      get(`https://${gateway}:${port + 1}/roots/0`, options, (response) => resolve(text(response))).on("error", reject);
    });
  const directory = `https://${gateway}:${port}/dir`;
  return {
    flags: ["--acme-directory", directory, "--acme-ca", server.ca],
    directory,
    caFile: server.ca,
    root: await eventually("Pebble has started", despiteErrors(readRoot)),
    orders: () => log.split("Added order").length - 1,
    onOrder: (listener) => void listeners.push(listener),
    [Symbol.dispose]() {
      child.kill("SIGKILL");
      rmSync(dir, { recursive: true, force: true });
    },
  };
}
