/** The routes of `docker image` (/images) and `docker commit`. */
import { PassThrough } from "node:stream";
import { invalid, notImplemented } from "../base/errors.ts";
import { optional, str, struct } from "../base/go-json.ts";
import { KEEP_TAG_HEADER, splitReference, withTag } from "../base/image-reference.ts";
import { normalPlatform, type Platform, parsePlatform } from "../base/platform.ts";
import { compareVersions } from "../base/process/programs.ts";
import { applyChanges } from "../builder/plan/changes.ts";
import { openUrl } from "../builder/run/fetch.ts";
import { containerConfig } from "../engine/request-schemas.ts";
import type { Engine, Json } from "../engine/types.ts";
import type { RegistryAuth } from "../runtime/types.ts";
import { bytes, empty, json, jsonStream, type Reply } from "./http/reply.ts";
import { type ApiRequest, parseJson } from "./http/request.ts";
import { type ApiRoute, remoteRoute, route } from "./http/router.ts";
import { imageSince152 } from "./removed-fields.ts";

const authShape = struct({
  username: str,
  password: str,
  identitytoken: str,
  registrytoken: str,
  serveraddress: str,
  auth: str,
});

/** Decodes the X-Registry-Auth header, a JSON object in base64url. As in Docker, a malformed header is ignored. */
export function registryAuthFromHeader(header: string | string[] | undefined): RegistryAuth | undefined {
  if (typeof header !== "string" || header === "") return undefined;
  try {
    const { username, password, identitytoken, registrytoken, serveraddress } = authShape(
      JSON.parse(Buffer.from(header, "base64url").toString("utf8")),
      "",
    );
    if (!username && !identitytoken && !registrytoken) return undefined;
    return { username, password, identitytoken, serveraddress, ...(registrytoken && { registrytoken }) };
  } catch {
    return undefined;
  }
}

/** `POST /images/create`: a pull (fromImage) or an import (fromSrc). */
function createImage(engine: Engine, request: ApiRequest): Reply {
  const { query } = request;
  const platform = query.string("platform");
  const image = query.string("fromImage");
  if (image !== "") {
    const tag = query.string("tag");
    // Clients also pass a digest in the `tag` parameter.
    const reference = tag.includes(":") ? `${image}@${tag}` : withTag(image, tag);
    const auth = registryAuthFromHeader(request.headers["x-registry-auth"]);
    const options = { ...(auth && { auth }), ...(platform && { platform }), signal: request.signal };
    const { tag: own, digest } = splitReference(reference);
    const keepsTag = request.headers[KEEP_TAG_HEADER] === "1";
    const items =
      own || digest
        ? engine.images.pull(reference, { ...options, keepsTag })
        : engine.images.pullAll(reference, options);
    return jsonStream(items, { patient: true });
  }
  const source = query.string("fromSrc");
  if (source === "") throw invalid("fromImage or fromSrc is required");
  const repo = query.string("repo");
  const tag = query.string("tag");
  const message = query.string("message");
  const options = {
    ...(repo && { reference: withTag(repo, tag) }),
    ...(message && { comment: message }),
    ...(platform && { platform }),
    config: applyChanges({}, query.all("changes")),
  };
  async function* fromUrl() {
    const url = URL.parse(source.includes("://") ? source : `http://${source}`);
    if (!url || !/^https?:$/.test(url.protocol)) throw invalid(`invalid URL to import from: ${source}`);
    const { body } = await openUrl(url, request.signal);
    const shown = `${url.origin}${url.pathname}`;
    try {
      yield { status: `Downloading from ${shown}` };
      yield* engine.images.importTar(body, { comment: `Imported from ${shown}`, ...options });
    } finally {
      body.destroy();
    }
  }
  const fromBody = () => engine.images.importTar(request.body, { comment: "Imported from -", ...options });
  return jsonStream(source === "-" ? fromBody() : fromUrl(), { patient: true });
}

function save(engine: Engine, names: string[], platforms: readonly Platform[]): Reply {
  if (names.length === 0) throw invalid("no images to save");
  const out = new PassThrough();
  engine.images.save(names, out, platforms).then(
    () => out.end(),
    (error) => out.destroy(error instanceof Error ? error : new Error(String(error))),
  );
  return bytes("application/x-tar", out);
}

const ociPlatform = struct({ os: str, architecture: str, variant: str });

/**
 * Parses a platform parameter. Image routes use OCI's JSON form; the "os/arch" form of other routes is accepted too.
 */
function platformOf(text: string): Platform | undefined {
  if (text === "") return undefined;
  if (!text.trimStart().startsWith("{")) return parsePlatform(text);
  const platform = ociPlatform(parseJson(text), "platform");
  if (platform.os === "" || platform.architecture === "") {
    throw invalid("both OS and Architecture must be provided");
  }
  return normalPlatform(platform);
}

const platformIn = ({ query }: ApiRequest): { platform?: Platform } => {
  const platform = platformOf(query.string("platform"));
  return platform ? { platform } : {};
};

function platformsIn(request: ApiRequest): Platform[] {
  const platforms = request.query.all("platform").flatMap((text) => platformOf(text) ?? []);
  if (platforms.length > 1 && !request.atLeast("1.52")) {
    throw invalid("multiple platform parameters are not supported in this API version; use API version 1.52 or later");
  }
  return platforms;
}

async function saveAll(engine: Engine, request: ApiRequest, names: string[]): Promise<Reply> {
  const platforms = platformsIn(request);
  return save(engine, await engine.images.toSave(names, platforms), platforms);
}

/** Adds the fields that later API versions removed, for clients of older versions. */
function asOf(version: string, document: Json): Json {
  const { Container, VirtualSize, ...rest } = document;
  return {
    ...rest,
    // API 1.45 removed this field, but Compose 1 reads it at every version and crashes without it when it recreates a
    // container.
    ContainerConfig: rest.Config,
    ...(compareVersions(version, "1.44") < 0 && { VirtualSize }),
    ...(compareVersions(version, "1.45") < 0 && { Container }),
  };
}

/** Adapts an image list entry to the API version. "VirtualSize" has long been equal to "Size". */
export const sizesAsOf = (version: string, image: Json): Json => ({
  ...image,
  ...(compareVersions(version, "1.44") < 0 && { VirtualSize: image.Size }),
});

export function imageRoutes(engine: Engine): ApiRoute[] {
  const { images } = engine;
  return [
    remoteRoute("GET", "/images/json", async ({ query, version }) => {
      const options = {
        filters: query.filters(),
        sharedSize: query.bool("shared-size"),
        manifests: query.bool("manifests") && compareVersions(version, "1.47") >= 0,
      };
      // The `identity` parameter is only validated, because no image has a verified identity to report.
      if (compareVersions(version, "1.54") >= 0 && query.bool("identity") && !options.manifests) {
        throw invalid("conflicting options: identity requires manifests=1");
      }
      const uncounted = compareVersions(version, "1.51") < 0 && { Containers: -1 };
      return json((await images.list(options)).map((image) => ({ ...sizesAsOf(version, image), ...uncounted })));
    }),
    // With the header `X-Skein-Keep-Tag: 1`, a pull names the image only by its digest.
    route("POST", "/images/create", (request) => createImage(engine, request)),
    route("POST", "/images/load", (request) => {
      const options = { quiet: request.query.bool("quiet"), platforms: platformsIn(request) };
      return jsonStream(images.load(request.body, options), { patient: true });
    }),
    route("POST", "/images/prune", async ({ query }) => json(await images.prune(query.filters()))),
    route("GET", "/images/get", async (request) => saveAll(engine, request, request.query.all("names"))),
    route("GET", "/images/search", () => {
      throw notImplemented("image search");
    }),
    route("GET", "/images/:name*/json", async (request) => {
      const { platform } = platformIn(request);
      const manifests = request.query.bool("manifests") && compareVersions(request.version, "1.48") >= 0;
      if (platform && manifests) {
        throw invalid("conflicting options: manifests and platform options cannot both be set");
      }
      const options = { manifests, ...(platform && { platform }) };
      const document = asOf(request.version, await images.inspect(request.params.name, options));
      return json(request.optsInto("1.52") ? imageSince152(document) : document);
    }),
    route("GET", "/images/:name*/attestations", async (request) => {
      const { query } = request;
      if (query.all("platform").length > 1) throw invalid("only one platform value is currently supported");
      const types = query.all("type").flatMap((type) => type.trim() || []);
      const options = { ...platformIn(request), types, bodies: query.bool("statement") };
      return json(await images.attestations(request.params.name, options));
    }),
    route("GET", "/images/:name*/history", async (request) =>
      json(await images.history(request.params.name, platformIn(request).platform)),
    ),
    route("GET", "/images/:name*/get", async (request) => saveAll(engine, request, [request.params.name])),
    route("POST", "/images/:name*/tag", async ({ params, query }) => {
      await images.tag(params.name, query.string("repo"), query.string("tag"));
      return empty(201);
    }),
    route("POST", "/images/:name*/push", (request) => {
      const { params, query, headers, signal } = request;
      const auth = registryAuthFromHeader(headers["x-registry-auth"]);
      const wanted = {
        name: params.name,
        tag: query.string("tag"),
        ...platformIn(request),
        ...(auth && { auth }),
        signal,
      };
      return jsonStream(images.push(wanted), { patient: true });
    }),
    route("DELETE", "/images/:name*", async ({ params, query }) => {
      const platforms = query.all("platforms").flatMap((text) => platformOf(text) ?? []);
      return json(await images.remove(params.name, { force: query.bool("force"), platforms }));
    }),
    route("POST", "/commit", async (request) => {
      const { query } = request;
      const config = await request.json(optional(containerConfig));
      const changes = query.all("changes");
      const made = await images.commit({
        container: query.string("container"),
        repo: query.string("repo"),
        tag: query.string("tag"),
        comment: query.string("comment"),
        author: query.string("author"),
        change: (own) => applyChanges(own, changes),
        pause: query.boolOr("pause", true),
        ...(config && { config }),
      });
      return json(made, 201);
    }),
  ];
}
