/**
 * `POST /build?version=2`: a BuildKit build in a single request, as `docker build` up to 20.10 sends it. Query
 * parameters become frontend attributes. Files and credentials arrive over the client's session, and a context archive
 * in a second request with the same build ID.
 */
import type { Readable } from "node:stream";
import { finished } from "node:stream/promises";
import { notFound } from "../base/errors.ts";
import { dict, int, list, optional, str, struct } from "../base/go-json.ts";
import { hexId } from "../base/id.ts";
import type { Buildkit, BuildkitBuild } from "../builder/buildkit/buildkit.ts";
import type { Json } from "../engine/types.ts";
import { empty, jsonStream, type Reply } from "./http/reply.ts";
import { type ApiRequest, asJson, type Query } from "./http/request.ts";

const UPLOAD = "upload-request";
const WAIT_MS = 5000;

export function buildkitBuilds(buildkit: Buildkit) {
  const running = new Map<string, AbortController>();
  const uploads = new Map<string, PromiseWithResolvers<Readable>>();
  const upload = (id: string): PromiseWithResolvers<Readable> => {
    const pending = uploads.get(id) ?? Promise.withResolvers<Readable>();
    uploads.set(id, pending);
    return pending;
  };
  const archiveOf = async ({ query, body }: ApiRequest): Promise<Readable | undefined> => {
    const remote = query.string("remote");
    if (remote === "") return body;
    if (remote !== UPLOAD) return undefined;
    const id = query.string("buildid");
    const timer = setTimeout(
      () => upload(id).reject(notFound("timed out waiting for the build context upload")),
      WAIT_MS,
    );
    try {
      return await upload(id).promise;
    } finally {
      clearTimeout(timer);
      uploads.delete(id);
    }
  };
  const askedOf = async (request: ApiRequest) => {
    const session = request.query.string("session");
    // Validation waits for the session: the CLI hangs if its build fails before it has started serving the session.
    if (session !== "") await buildkit.waitForSession(session);
    const archive = await archiveOf(request);
    return { ...buildFromQuery(request.query), archive };
  };
  return {
    async build(request: ApiRequest): Promise<Reply> {
      const { query, signal } = request;
      const id = query.string("buildid") || hexId();
      if (id.startsWith(`${UPLOAD}:`)) {
        upload(id.slice(UPLOAD.length + 1)).resolve(request.body);
        await finished(request.body).catch(() => {});
        return empty(200);
      }
      const over = new AbortController();
      running.set(id, over);
      const asked = await askedOf(request).catch((error: unknown) => {
        running.delete(id);
        throw error;
      });
      const lines = async function* (): AsyncGenerator<Json> {
        try {
          for await (const event of buildkit.build({ ...asked, signal: AbortSignal.any([signal, over.signal]) })) {
            if ("image" in event) {
              yield { id: "moby.image.id", aux: { ID: event.image } };
              // The image ID is the only output of `docker build -q`.
              if (query.bool("q")) yield { stream: `${event.image}\n` };
            } else yield { id: "moby.buildkit.trace", aux: Buffer.from(event.status).toString("base64") };
          }
        } finally {
          running.delete(id);
        }
      };
      return jsonStream(lines(), { patient: true });
    },
    cancel: (id: string) => running.get(id)?.abort(new Error("context canceled")),
  };
}

const outputs = list(struct({ Type: str, Attrs: dict(str) }));
const ulimits = list(struct({ Name: str, Soft: int, Hard: int }));

function buildFromQuery(query: Query): Omit<BuildkitBuild, "archive" | "signal"> {
  const network = query.string("networkmode");
  const remote = query.string("remote");
  const shmSize = query.string("shmsize");
  const named = (prefix: string, values: Readonly<Record<string, string | undefined>>) =>
    Object.entries(values).flatMap(([name, value]) => (value === undefined ? [] : [[prefix + name, value] as const]));
  const attributes: Record<string, string> = {
    filename: query.string("dockerfile"),
    target: query.string("target"),
    platform: query.string("platform"),
    "cache-from": asJson(query, "cachefrom", list(str)).join(),
    "image-resolve-mode": query.bool("pull") ? "pull" : "default",
    "add-hosts": query
      .all("extrahosts")
      .map((entry) => entry.replace(":", "="))
      .join(),
    ulimit: asJson(query, "ulimits", ulimits)
      .map(({ Name, Soft, Hard }) => `${Name}=${Soft}:${Hard}`)
      .join(),
    ...(remote !== "client-session" && remote !== UPLOAD && { context: remote }),
    ...(network !== "" && network !== "default" && { "force-network-mode": network }),
    ...(query.bool("nocache") && { "no-cache": "" }),
    ...(shmSize && { "shm-size": shmSize }),
    ...Object.fromEntries(named("build-arg:", asJson(query, "buildargs", dict(optional(str))))),
    ...Object.fromEntries(named("label:", asJson(query, "labels", dict(str)))),
  };
  const names = query.all("t").filter(Boolean).join();
  const asked = asJson(query, "outputs", outputs);
  const exporters = asked.length > 0 ? asked : [{ Type: "moby", Attrs: {} }];
  return {
    ref: hexId(),
    session: query.string("session"),
    cacheExports: [],
    entitlements: network === "host" ? ["network.host"] : [],
    exporters: exporters
      .filter(({ Type }) => Type !== "cacheonly")
      .map(({ Type, Attrs }) => ({ type: Type, attrs: { ...(names && { name: names }), ...Attrs } })),
    attributes,
  };
}
