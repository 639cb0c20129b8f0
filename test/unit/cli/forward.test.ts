/** `skein forward` against the real routes, with an engine whose container is a server on this machine. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { connect, createServer, type Server, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buffer, text } from "node:stream/consumers";
import { after, test } from "node:test";
import { forwardRoutes } from "../../../src/api/forward.ts";
import { Router } from "../../../src/api/http/router.ts";
import { createHttpServer } from "../../../src/api/http/server.ts";
import { notFound, unavailable } from "../../../src/base/errors.ts";
import { nullLogger } from "../../../src/base/log.ts";
import type { Engine } from "../../../src/engine/types.ts";
import { eventually } from "../../support/wait.ts";

const dir = mkdtempSync(join(tmpdir(), "skein-forward-test-"));
const socketPath = join(dir, "engine.sock");
const portOf = (server: Server) => (server.address() as { port: number }).port;
let serve: ((socket: Socket) => void) | undefined;
const task = createServer({ allowHalfOpen: true }, (socket) => serve?.(socket.on("error", () => {})));
await once(task.listen(0, "127.0.0.1"), "listening");
const requested: string[] = [];
const containers: Partial<Engine["containers"]> = {
  portTarget(name) {
    if (name !== "db") throw notFound(`No such container: ${name}`);
    return { container: "db.2.x", task: "db.2", address: "10.0.0.2" };
  },
  async connectToPort(name, port) {
    requested.push(`${name} ${port}`);
    if (!serve) throw unavailable("nothing listens");
    return connect({ port: portOf(task), host: "127.0.0.1", allowHalfOpen: true });
  },
};
const router = new Router().add(forwardRoutes({ containers } as Engine));
const engine = createHttpServer({ router, log: nullLogger }).listen(socketPath);

after(() => {
  task.close();
  engine.close();
  rmSync(dir, { recursive: true });
});

function run(...args: string[]) {
  const skein = join(import.meta.dirname, "../../../src/cli/main.ts");
  const child = spawn(process.execPath, [skein, "forward", "-H", `unix://${socketPath}`, ...args]);
  const output = { stdout: "", stderr: "" };
  for (const name of ["stdout", "stderr"] as const) child[name].on("data", (data) => (output[name] += data));
  return { child, output, [Symbol.dispose]: () => void child.kill() };
}

test("connections pass in both directions, to the task that the name first selected, and survive a failed one", async () => {
  using command = run("db", "0:5432");
  const port = await eventually(
    "it listens",
    () => Number(/127\.0\.0\.1:(\d+) to port 5432 of db\.2\./.exec(command.output.stdout)?.[1]) || false,
  );
  const client = () => connect({ port, host: "127.0.0.1", allowHalfOpen: true });
  assert.equal(await text(client()), "");
  await eventually("the reason is printed", () => /nothing listens/.test(command.output.stderr));

  // The server responds only after the client's half-close.
  serve = async (socket) => socket.end(await buffer(socket.iterator({ destroyOnReturn: false })));
  const data = randomBytes(4 << 20);
  for (const echoed of await Promise.all([1, 2, 3].map(() => buffer(client().end(data)))))
    assert.ok(echoed.equals(data));
  assert.deepEqual(new Set(requested), new Set(["db.2 5432"]));

  let isClosed = false;
  serve = (socket) => {
    const flood = () => socket.write(data);
    socket.on("drain", flood).on("close", () => (isClosed = true));
    flood();
  };
  const leaving = client();
  await once(leaving, "data");
  leaving.destroy();
  await eventually("a server that never stops sending is disconnected", () => isClosed);
});

test("mistakes end the command with their reason", async () => {
  const cases = [
    [["db", "54x"], /invalid port "54x"/],
    [["nix", "5432"], /No such container: nix/],
    [["db", `${portOf(task)}:5432`], /the port is in use.*LOCAL:5432/s],
  ] as const;
  serve = (socket) => socket.destroy();
  for (const [args, reason] of cases) {
    using command = run(...args);
    assert.notEqual((await once(command.child, "close"))[0], 0);
    assert.match(command.output.stderr, reason);
    assert.equal(command.output.stdout, "");
  }
});
