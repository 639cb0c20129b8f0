/** `skein forward`: serves a task's TCP port on this machine's loopback address, through the Engine API. */
import { once } from "node:events";
import { createServer, type Server, type Socket } from "node:net";
import { Command } from "commander";
import { call, type EngineAddress, EngineRefusal, hijackConnection } from "../base/engine-client.ts";
import { errnoOf, invalid, messageOf, SkeinError } from "../base/errors.ts";
import { isPort } from "../base/net/host-port.ts";
import { joinConnections } from "../base/net/join.ts";
import { probeTcp } from "../base/net/tcp-probe.ts";
import { printableLine } from "../base/quoting.ts";
import type { PortTarget } from "../engine/types.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "./engine-selection.ts";
import { writeStderr, writeStdout } from "./output.ts";
import { CommandScratch } from "./scratch.ts";

const LOOPBACK = "127.0.0.1";

export function forwardCommand(): Command {
  return new Command("forward")
    .description("serve a task's TCP port on this machine's loopback address until interrupted; nothing is published")
    .argument("<name>", "a service, a task such as shop_db.2, or a container")
    .argument("<port>", "PORT, or LOCAL:PORT to listen on another port; a LOCAL of 0 chooses a free one")
    .option(...hostOption)
    .option(...contextOption)
    .action(forward);
}

function parsePorts(text: string): { local: number; remote: number } {
  const [, local, remote] = /^(?:(\d+):)?(\d+)$/.exec(text) ?? [];
  const ports = { local: Number(local ?? remote), remote: Number(remote) };
  if (isPort(ports.remote) && (ports.local === 0 || isPort(ports.local))) return ports;
  throw invalid(`invalid port "${text}": expected PORT or LOCAL:PORT, with numbers up to 65535`);
}

const pathOf = (name: string, port: number) => `/skein/v1/containers/${encodeURIComponent(name)}/forward?port=${port}`;

async function findTarget(engine: EngineAddress, name: string, port: number): Promise<PortTarget> {
  try {
    return (await call(engine, { path: pathOf(name, port) })) as PortTarget;
  } catch (error) {
    if (!(error instanceof EngineRefusal && error.message === "page not found")) throw error;
    throw new SkeinError(
      "notImplemented",
      "the engine is Docker or an older version of Skein, and cannot forward ports",
    );
  }
}

/** Returns the port that the server has. */
async function listen(server: Server, local: number, remote: number): Promise<number> {
  const refusal = (why: string) =>
    new SkeinError("conflict", `cannot listen on ${LOOPBACK}:${local}: ${why}`, {
      hint: `choose another local port with LOCAL:${remote}, or any free one with 0:${remote}`,
    });
  // Binding can succeed although a local server has the port on another address. The clients of a development
  // database would then reach this one, or the other way round.
  const probes = local === 0 ? [] : await Promise.all([LOOPBACK, "::1"].map((host) => probeTcp(host, local)));
  if (probes.includes("accepted")) throw refusal("the port is in use");
  await once(server.listen(local, LOOPBACK), "listening").catch((error) => {
    throw refusal(errnoOf(error) === "EACCES" ? "permission denied" : messageOf(error));
  });
  const address = server.address();
  return typeof address === "object" && address ? address.port : local;
}

async function serve(client: Socket, engine: EngineAddress, path: string): Promise<void> {
  client.on("error", () => {});
  try {
    const connection = await hijackConnection(engine, { method: "POST", path });
    connection.on("error", (error) => writeStderr(`skein: a connection broke: ${printableLine(messageOf(error))}\n`));
    joinConnections(client, connection);
  } catch (error) {
    client.destroy();
    writeStderr(`skein: failed to forward a connection: ${printableLine(messageOf(error))}\n`);
  }
}

async function forward(name: string, ports: string, flags: EngineFlags): Promise<void> {
  const { local, remote } = parsePorts(ports);
  if (name === "") throw invalid("the name is empty");
  const engine = engineOf(flags);
  using scratch = engine.kind === "ssh" ? new CommandScratch("skein-forward-") : undefined;
  if (scratch && engine.kind === "ssh") scratch.resources.use(engine.agent.shareLogin(scratch.path));
  const { container, task, problem } = await findTarget(engine, name, remote);
  // Each connection looks the name up again, and so reaches the task's replacement, but never another replica.
  const target = task ?? container;
  const server = createServer({ allowHalfOpen: true, noDelay: true }, (client) => {
    void serve(client, engine, pathOf(target, remote));
  });
  const port = await listen(server, local, remote);
  if (problem) writeStderr(`skein: ${printableLine(problem)}\n`);
  writeStdout(`Forwarding ${LOOPBACK}:${port} to port ${remote} of ${printableLine(target)}. Press Ctrl+C to stop.\n`);
  await once(server, "close");
}
