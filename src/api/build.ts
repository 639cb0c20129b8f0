/**
 * /build: the classic builder's endpoint. Converts the request to a `BuildRequest`; `build-classic-output.ts` formats
 * the progress.
 */
import { invalid } from "../base/errors.ts";
import { dict, int, list, optional, str, struct } from "../base/go-json.ts";
import type { Buildkit } from "../builder/buildkit/buildkit.ts";
import type { Builder, BuildLimits, BuildRequest, CacheRecord, Context } from "../builder/types.ts";
import type { Json } from "../engine/types.ts";
import type { RegistryAuth } from "../runtime/types.ts";
import { buildkitBuilds } from "./build-buildkit.ts";
import { buildLines } from "./build-classic-output.ts";
import { empty, json, jsonStream, type Reply } from "./http/reply.ts";
import { type ApiRequest, asJson, type Query } from "./http/request.ts";
import { type ApiRoute, route } from "./http/router.ts";

export function buildRoutes(builder: Builder, buildkit: Buildkit): ApiRoute[] {
  const whole = buildkitBuilds(buildkit);
  return [
    route("POST", "/build", (request) =>
      request.query.string("version") === "2" ? whole.build(request) : build(builder, request),
    ),
    route("POST", "/build/prune", async ({ query }) => {
      const bytes = (name: string) => query.int(name) ?? 0;
      const removed = await builder.cache.prune({
        all: query.bool("all"),
        filters: query.filters(),
        // `reserved-space` was called `keep-storage` before API 1.48.
        keepBytes: bytes("keep-storage") || bytes("reserved-space"),
        maxUsedBytes: bytes("max-used-space"),
        minFreeBytes: bytes("min-free-space"),
      });
      return json({
        CachesDeleted: removed.length > 0 ? removed.map(({ id }) => id) : null,
        SpaceReclaimed: removed.reduce((sum, { size, shared }) => sum + (shared ? 0 : size), 0),
      });
    }),
    route("POST", "/build/cancel", ({ query }) => {
      const id = query.string("id");
      if (id === "") throw invalid("build ID not provided");
      whole.cancel(id);
      return empty(200);
    }),
  ];
}

/** An entry of `BuildCache` in `system df`. */
export const cacheDocument = (record: CacheRecord): Json => ({
  ID: record.id,
  Parents: record.parents,
  // Clients before API 1.42 read this field instead.
  Parent: record.parents[0] ?? "",
  Type: record.kind,
  Description: record.description,
  InUse: record.inUse,
  Shared: record.shared,
  Size: record.size,
  CreatedAt: new Date(record.createdAt).toISOString(),
  LastUsedAt: new Date(record.lastUsedAt).toISOString(),
  UsageCount: record.usageCount,
});

function build(builder: Builder, request: ApiRequest): Reply {
  const { query, signal, headers } = request;
  refuse(query);
  const auths = registryAuths(headers["x-registry-config"]);
  const names = query.all("t").filter(Boolean);
  const remote = query.string("remote");
  const context: Context = remote ? { kind: "remote", url: remote } : { kind: "archive", archive: request.body };
  const asked: BuildRequest = {
    context,
    dockerfile: { path: query.string("dockerfile") || "Dockerfile" },
    client: { registryAuth: async (host) => auths.get(host) },
    target: query.string("target"),
    buildArgs: new Map(Object.entries(asJson(query, "buildargs", dict(optional(str))))),
    labels: asJson(query, "labels", dict(str)),
    platforms: [query.string("platform")].filter(Boolean),
    cacheFrom: asJson(query, "cachefrom", list(str)).map((reference) => ({ kind: "image", reference })),
    noCache: query.bool("nocache"),
    pull: query.bool("pull"),
    network: query.string("networkmode"),
    // A client with access to this socket can already start containers on the host network.
    allow: ["network.host"],
    extraHosts: query
      .all("extrahosts")
      .flatMap((entry) => entry.split(","))
      .filter(Boolean),
    limits: limitsOf(query),
    outputs: [{ kind: "image", names }],
    everyStep: true,
    hasInitFiles: true,
    tagsBases: true,
    signal,
  };
  return jsonStream(buildLines(builder, asked, { quiet: query.bool("q") }), { patient: true });
}

function refuse(query: Query): void {
  if (query.bool("squash")) throw invalid("squash is only supported with experimental mode");
  const outputs = query.string("outputs");
  if (outputs !== "" && outputs !== "null" && outputs !== "[]") {
    throw invalid("The classic builder doesn't support outputs: use BuildKit");
  }
  const isolation = query.string("isolation");
  if (isolation !== "" && isolation !== "default") throw invalid(`Unsupported isolation: ${JSON.stringify(isolation)}`);
  const security = asJson(query, "securityopt", list(str));
  if (security.length > 0)
    throw invalid("The daemon on this platform does not support setting security options on build");
}

const ulimits = list(struct({ Name: str, Soft: int, Hard: int }));

function limitsOf(query: Query): BuildLimits {
  const number = (name: string) => {
    const value = query.int(name);
    return value === undefined || value === 0 ? undefined : value;
  };
  const shmSize = number("shmsize");
  const memory = number("memory");
  const memorySwap = number("memswap");
  const cpuShares = number("cpushares");
  const cpuPeriod = number("cpuperiod");
  const cpuQuota = number("cpuquota");
  const given = {
    shmSize,
    memory,
    memorySwap,
    cpuShares,
    cpuPeriod,
    cpuQuota,
    cpusetCpus: query.string("cpusetcpus") || undefined,
    cpusetMems: query.string("cpusetmems") || undefined,
    cgroupParent: query.string("cgroupparent") || undefined,
  };
  const asked = asJson(query, "ulimits", ulimits);
  return {
    ...Object.fromEntries(Object.entries(given).filter(([, value]) => value !== undefined)),
    ...(asked.length > 0 && { ulimits: asked.map(({ Name, Soft, Hard }) => ({ name: Name, soft: Soft, hard: Hard })) }),
  };
}

const authShape = dict(
  struct({ username: str, password: str, identitytoken: str, registrytoken: str, serveraddress: str, auth: str }),
);

/** Parses the X-Registry-Config header into credentials by registry. A malformed header yields none. */
function registryAuths(header: string | string[] | undefined): Map<string, RegistryAuth> {
  const auths = new Map<string, RegistryAuth>();
  if (typeof header !== "string" || header === "") return auths;
  try {
    const all = authShape(JSON.parse(Buffer.from(header, "base64url").toString("utf8")), "");
    for (const [server, { username, password, identitytoken, registrytoken, serveraddress }] of Object.entries(all)) {
      const host = server.replace(/^https?:\/\//, "").replace(/\/.*$/, "");
      if (!username && !identitytoken && !registrytoken) continue;
      const name = host === "index.docker.io" || host === "registry-1.docker.io" ? "docker.io" : host;
      auths.set(name, { username, password, identitytoken, serveraddress, ...(registrytoken && { registrytoken }) });
    }
  } catch {
    return auths;
  }
  return auths;
}
