/** /containers: create, lifecycle, inspection. Streams are in `streams.ts`, execs in `exec.ts`. */
import { invalid, notImplemented } from "../base/errors.ts";
import { type Decoder, optional, struct } from "../base/go-json.ts";
import {
  containerConfig,
  type HostConfig,
  hostConfig,
  networkingConfig,
  resourceFields,
  restartPolicy,
} from "../engine/request-schemas.ts";
import type { Engine, WaitCondition } from "../engine/types.ts";
import { bytes, empty, json, jsonStream, type Reply } from "./http/reply.ts";
import type { ApiRequest } from "./http/request.ts";
import { type ApiRoute, remoteRoute, route } from "./http/router.ts";
import { containerSince152 } from "./removed-fields.ts";
import { composeWarnings } from "./swarm/compose-warning.ts";

/** The container configuration is at the top level of the body, next to HostConfig and NetworkingConfig. */
const createBody: Decoder<{
  config: ReturnType<typeof containerConfig>;
  hostConfig: HostConfig;
  networking: ReturnType<typeof networkingConfig>;
}> = (value, path) => {
  const parts = struct({ HostConfig: hostConfig, NetworkingConfig: networkingConfig })(value, path);
  return {
    config: containerConfig(value, path),
    hostConfig: parts.HostConfig,
    networking: parts.NetworkingConfig,
  };
};

const updateBody = struct({
  ...resourceFields,
  RestartPolicy: restartPolicy,
  // In these block I/O lists, null keeps the container's current rules, and [] removes them.
  BlkioWeightDevice: optional(resourceFields.BlkioWeightDevice),
  BlkioDeviceReadBps: optional(resourceFields.BlkioDeviceReadBps),
  BlkioDeviceWriteBps: optional(resourceFields.BlkioDeviceWriteBps),
  BlkioDeviceReadIOps: optional(resourceFields.BlkioDeviceReadIOps),
  BlkioDeviceWriteIOps: optional(resourceFields.BlkioDeviceWriteIOps),
});

async function readUpdate(request: ApiRequest): Promise<Partial<HostConfig>> {
  const counts = (name: string, value: unknown) => {
    // Before API 1.40, clients sent 0 to mean "unchanged".
    if (name === "PidsLimit" && !request.atLeast("1.40")) return false;
    // Before API 1.55, clients sent [] to mean "unchanged".
    const isEmptyList = Array.isArray(value) && value.length === 0;
    return value !== undefined && !(isEmptyList && !request.optsInto("1.55"));
  };
  return Object.fromEntries(
    Object.entries(await request.json(updateBody)).filter(([name, value]) => counts(name, value)),
  );
}

function waitCondition(word: string): WaitCondition {
  if (word === "") return "not-running";
  if (word === "not-running" || word === "next-exit" || word === "removed") return word;
  throw invalid(`invalid condition: ${JSON.stringify(word)}`);
}

const stopOptions = ({ query }: ApiRequest) => ({
  ...(query.int("t") !== undefined && { timeout: query.int("t") ?? 0 }),
  ...(query.string("signal") && { signal: query.string("signal") }),
});

/**
 * Sends the status line immediately, so that `docker run` knows the wait is registered before it starts the container.
 * The body follows when the container exits.
 */
function waitReply(engine: Engine, request: ApiRequest<"name">): Reply {
  const condition = waitCondition(request.query.string("condition"));
  const { exit } = engine.containers.wait(request.params.name, condition, request.signal);
  return jsonStream(
    (async function* () {
      yield await exit;
    })(),
  );
}

export function containerRoutes(engine: Engine): ApiRoute[] {
  const { containers } = engine;
  return [
    remoteRoute("GET", "/containers/json", async (request) => {
      const { query } = request;
      const limit = query.int("limit");
      return json(
        await containers.written({
          all: query.bool("all"),
          ...(limit !== undefined && { limit }),
          size: query.bool("size"),
          manifests: request.atLeast("1.48"),
          filters: query.filters(),
        }),
      );
    }),
    route("POST", "/containers/create", async (request) => {
      const body = await request.json(createBody);
      const name = request.query.string("name");
      const platform = request.query.string("platform");
      // Before API 1.40, the default IPC mode was "shareable".
      const ipc = !request.atLeast("1.40") && body.hostConfig.IpcMode === "" ? { IpcMode: "shareable" } : {};
      const hostConfig = { ...body.hostConfig, ...ipc };
      const flatReadOnly = !request.atLeast("1.44");
      const made = await containers.create({ name, ...(platform && { platform }), ...body, hostConfig, flatReadOnly });
      return json(
        { ...made, Warnings: [...made.Warnings, ...(await composeWarnings(engine, body.config.Labels))] },
        201,
      );
    }),
    route("POST", "/containers/prune", async ({ query }) => json(await containers.prune(query.filters()))),
    remoteRoute("GET", "/containers/:name*/json", async (request) => {
      const { params, query, version } = request;
      const document = await containers.inspect(params.name, { size: query.bool("size"), version });
      return json(request.optsInto("1.52") ? containerSince152(document) : document);
    }),
    remoteRoute("GET", "/containers/:name*/top", async ({ params, query }) =>
      json(await containers.top(params.name, query.string("ps_args"))),
    ),
    route("GET", "/containers/:name*/changes", async ({ params }) => json(await containers.changes(params.name))),
    route("GET", "/containers/:name*/export", async ({ params }) =>
      bytes("application/octet-stream", await containers.export(params.name)),
    ),
    remoteRoute("GET", "/containers/:name*/stats", ({ params, query, signal }) => {
      containers.resolve(params.name);
      const options = { stream: query.boolOr("stream", true), oneShot: query.bool("one-shot"), signal };
      return jsonStream(containers.stats(params.name, options));
    }),
    route("POST", "/containers/:name*/start", async ({ params, query }) => {
      if (query.string("checkpoint") !== "") throw notImplemented("checkpoints");
      await containers.start(params.name);
      return empty();
    }),
    route("POST", "/containers/:name*/stop", async (request) => {
      await containers.stop(request.params.name, stopOptions(request));
      return empty();
    }),
    route("POST", "/containers/:name*/restart", async (request) => {
      await containers.restart(request.params.name, stopOptions(request));
      return empty();
    }),
    route("POST", "/containers/:name*/kill", async ({ params, query }) => {
      await containers.kill(params.name, query.string("signal"));
      return empty();
    }),
    route("POST", "/containers/:name*/pause", async ({ params }) => {
      await containers.pause(params.name);
      return empty();
    }),
    route("POST", "/containers/:name*/unpause", async ({ params }) => {
      await containers.unpause(params.name);
      return empty();
    }),
    route("POST", "/containers/:name*/rename", async ({ params, query }) => {
      await containers.rename(params.name, query.string("name"));
      return empty();
    }),
    route("POST", "/containers/:name*/update", async (request) => {
      return json(await containers.update(request.params.name, await readUpdate(request)));
    }),
    route("POST", "/containers/:name*/resize", async ({ params, query }) => {
      await containers.resize(params.name, ...query.terminalSize());
      return empty(200);
    }),
    route("POST", "/containers/:name*/wait", (request) => waitReply(engine, request)),
    route("DELETE", "/containers/:name*", async ({ params, query }) => {
      await containers.remove(params.name, {
        force: query.bool("force"),
        volumes: query.bool("v"),
        link: query.bool("link"),
      });
      return empty();
    }),
  ];
}
