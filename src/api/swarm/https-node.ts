/** A node's routes for HTTPS, which managers call. */
import { Readable } from "node:stream";
import { KeyedMutex } from "../../base/async.ts";
import { forbidden, notFound } from "../../base/errors.ts";
import { dict, int, str, struct } from "../../base/go-json.ts";
import { HTTPS_PROXY } from "../../base/net/https-labels.ts";
import { systemClock } from "../../base/time/clock.ts";
import { execConfig } from "../../engine/request-schemas.ts";
import { SERVICE_NAME_LABEL } from "../../engine/swarm/container.ts";
import { connectToProxy } from "../../engine/swarm/proxy-socket.ts";
import { TASK_LABEL } from "../../engine/swarm/task-label.ts";
import type { AttachIo, Engine } from "../../engine/types.ts";
import { httpsCalls } from "../../swarm/calls/https-calls.ts";
import { installConfiguration, type ProxyContainer, servedHash } from "../../swarm/https/install.ts";
import { PAGE_CHECK_SOCKET, pageStatus } from "../../swarm/https/page-check.ts";
import { proxyPublishedPorts } from "../../swarm/https/proxy-spec.ts";
import type { ApiRoute } from "../http/router.ts";
import { nodeRoute } from "./node-route.ts";

const MAX_OUTPUT = 16_384;

const inspected = struct({ Id: str, Name: str, State: struct({ Pid: int }), Config: struct({ Labels: dict(str) }) });

async function runningContainerOf({ containers }: Engine, taskId: string) {
  const filters = new Map([
    ["label", [`${TASK_LABEL}=${taskId}`]],
    ["is-task", ["true"]],
  ]);
  const [found] = await containers.list({ all: false, limit: 0, size: false, filters });
  if (!found) throw notFound(`task ${taskId} has no running container`);
  return inspected(await containers.inspect(struct({ Id: str })(found, "").Id), "");
}

async function proxyContainer(engine: Engine, taskId: string, signal: AbortSignal): Promise<ProxyContainer> {
  const { containers } = engine;
  const { Id, State, Config } = await runningContainerOf(engine, taskId);
  // This call works despite --no-remote-exec, so it must reach no other container.
  if (Config.Labels[SERVICE_NAME_LABEL] !== HTTPS_PROXY) throw forbidden(`task ${taskId} is not an HTTPS proxy`);
  return {
    pid: State.Pid,
    async run(Cmd, input) {
      const config = execConfig({ Cmd, AttachStdin: true, AttachStdout: true, AttachStderr: true }, "");
      const exec = await containers.execCreate(Id, config);
      let output = "";
      const writeAll: AttachIo["writeAll"] = async (chunks) => {
        for (const { data } of chunks) if (output.length < MAX_OUTPUT) output += Buffer.from(data).toString();
      };
      const session = await containers.execStart(exec.Id, { detach: false, tty: false });
      await session.run({ input: Readable.from([input]), write: (chunk) => writeAll([chunk]), writeAll, signal });
      signal.throwIfAborted();
      return { exitCode: struct({ ExitCode: int })(containers.execInspect(exec.Id), "").ExitCode, output };
    },
  };
}

async function portHolders({ containers, network: { view } }: Engine) {
  const holders = view
    .hostListeners(proxyPublishedPorts.map((port) => ({ protocol: "tcp", port })))
    .map(({ port, program }) => ({ port, holder: program }));
  for (const published of view.ports()) {
    const { protocol, port } = published;
    if (published.kind !== "container" || protocol !== "tcp" || !proxyPublishedPorts.includes(port)) continue;
    const { Name } = inspected(await containers.inspect(published.container), "");
    holders.push({ port, holder: `the container ${Name.slice(1)}` });
  }
  return holders;
}

export function httpsNodeRoutes(engine: Engine, beforeReload: () => Promise<void>): ApiRoute[] {
  const installing = new KeyedMutex();
  return [
    // Installs a configuration in an HTTPS proxy, and returns the hash of the one that it serves.
    nodeRoute(httpsCalls.configure, async ({ taskId, configuration }, signal) => {
      const container = await proxyContainer(engine, taskId, signal);
      if (configuration) {
        await installing.run(taskId, async () => {
          await beforeReload();
          await installConfiguration(container, configuration, systemClock);
        });
      }
      return { hash: servedHash(container) };
    }),

    // Requests a page from an HTTPS proxy, and returns only its status.
    nodeRoute(httpsCalls.page, async ({ taskId, url }, signal) => {
      const { pid } = await proxyContainer(engine, taskId, signal);
      return { status: await pageStatus(url, (limit) => connectToProxy(pid, PAGE_CHECK_SOCKET, limit), systemClock) };
    }),

    // Lists the programs and containers that have port 80 or 443 of this host.
    nodeRoute(httpsCalls.portHolders, () => portHolders(engine)),

    // Lists the listening sockets of a task that has a domain.
    nodeRoute(httpsCalls.sockets, async ({ taskId }) => {
      const { Id } = await runningContainerOf(engine, taskId);
      const found = engine.network.view
        .listeners()
        .find(({ sandbox, protocol }) => sandbox === Id && protocol === "tcp");
      return found?.sockets ?? null;
    }),
  ];
}
