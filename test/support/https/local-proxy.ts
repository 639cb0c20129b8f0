/** HAProxy on a loopback address, with the configuration that the leader of a simulated swarm delivers. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, writeFileSync } from "node:fs";
import { createServer, request as httpRequest, type IncomingMessage, type RequestListener } from "node:http";
import { request as httpsRequest, type RequestOptions } from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import type { TestContext } from "node:test";
import { removeTree } from "../../../src/base/storage/remove-tree.ts";
import { proxyPorts } from "../../../src/swarm/https/haproxy.ts";
import type { GivenOptions } from "../../../src/swarm/https/options.ts";
import { httpsWorld, MINUTE_MS } from "../../unit/swarm/https/world.ts";
import { despiteErrors, eventually } from "../wait.ts";
import { haproxyCommand } from "./images.ts";

/** What an application has received. `connection` is the proxy's port. */
export interface Received {
  readonly service: string;
  readonly url: string;
  readonly headers: Record<string, string>;
  readonly connection: number;
}

export async function localProxy(t: TestContext, options: GivenOptions = {}) {
  const world = await httpsWorld(t);
  await world.enable(options);
  const held = new AsyncDisposableStack();
  t.after(() => held.disposeAsync());
  const prefix = `127.${randomInt(100, 250)}.${randomInt(256)}`;
  const host = `${prefix}.1`;
  /** Replacements in the configuration's files, such as a loopback address for each virtual IP. */
  const edits: [string | RegExp, string][] = [
    [/(?<=bind |,):(?=8\d{3})/g, `${host}:`],
    ["abns@", `abns@${host}`],
  ];
  let applications = 0;
  let log = "";

  function open(url: string, more: RequestOptions = {}) {
    const { protocol, hostname } = new URL(url);
    const isTls = protocol === "https:";
    return (isTls ? httpsRequest : httpRequest)({
      host,
      port: isTls ? proxyPorts.https : proxyPorts.http,
      path: url.replace(/^\w+:\/\/[^/]*/, "") || "/",
      servername: hostname,
      rejectUnauthorized: false,
      agent: false,
      ...more,
      headers: { host: hostname, ...more.headers },
    });
  }

  async function fetch(url: string, more: RequestOptions = {}, body?: string) {
    const [response] = (await once(open(url, more).end(body), "response")) as [IncomingMessage];
    return { status: response.statusCode, headers: response.headers, body: await text(response) };
  }

  return {
    world,
    host,
    edits,
    open,
    fetch,
    log: () => log,
    /** Returns what the application has received for a request. */
    async echo(...args: Parameters<typeof fetch>): Promise<Received> {
      const { status, body } = await fetch(...args);
      assert.equal(status, 200, `${args[0]}: ${body}`);
      return JSON.parse(body);
    },
    /** Creates a service and its server, which echoes each request unless `handle` returns true. */
    async site(
      service: string,
      domains: string,
      labels: Record<string, string> = {},
      handle: (...args: Parameters<RequestListener>) => unknown = () => false,
    ) {
      const { id } = await world.site(service, domains, labels);
      await world.run(1_000);
      const networkId = world.control.named("network", "skein-https")?.id;
      const vip = world.control.service(id)?.endpoint?.virtualIps.find((ip) => ip.networkId === networkId);
      const address = `${prefix}.${10 + applications++}`;
      edits.push([`vip ${vip?.addr.split("/")[0]}:`, `vip ${address}:`]);
      const server = createServer({ requestTimeout: 0, keepAliveTimeout: 0 }, (request, response) => {
        if (handle(request, response)) return;
        const { url, headers, socket } = request;
        const received = JSON.stringify({ service, url, headers, connection: socket.remotePort });
        request
          .on("error", () => {})
          .resume()
          .on("end", () => response.end(received));
      });
      const listen = () => once(server.listen(3000, address), "listening");
      const stop = () => server.close().closeAllConnections();
      await listen();
      held.defer(stop);
      return { server, address, listen, stop };
    },
    async start() {
      await world.run(MINUTE_MS);
      const [{ files } = assert.fail("no configuration")] = world.outside.served.values();
      const dir = held.adopt(mkdtempSync(join(tmpdir(), "skein-haproxy-")), removeTree);
      for (const [name, content] of Object.entries(files))
        writeFileSync(
          join(dir, name),
          edits.reduce((result, [from, to]) => result.replaceAll(from, to), content),
        );
      const [program = "", ...args] = haproxyCommand;
      const child = spawn(program, [...args, "-db", "-f", join(dir, "haproxy.cfg")], { stdio: "pipe" });
      held.defer(() => void child.kill("SIGKILL"));
      for (const output of [child.stdout, child.stderr])
        output.setEncoding("utf8").on("data", (lines) => {
          log += lines;
        });
      const isUp = despiteErrors(async () => child.exitCode !== null || (await fetch("http://any/")));
      await eventually("HAProxy has started", isUp);
      assert.equal(child.exitCode, null, log);
    },
  };
}
