/** /_ping, /version, /info, /events, /system/df, /auth. */
import { readFileSync } from "node:fs";
import { str, struct } from "../base/shape.ts";
import type { Builder } from "../build/types.ts";
import type { Engine, Json } from "../engine/types.ts";
import { cacheDocument } from "./build.ts";
import { json, jsonStream, text } from "./http/reply.ts";
import { type ApiRoute, route } from "./http/router.ts";
import { compareVersions } from "./http/version.ts";
import { sizesAsOf } from "./images.ts";

const credentials = struct({ username: str, password: str, serveraddress: str, identitytoken: str });

/** What the kernel says of a switch that newer versions do not tell of any more. */
function isOn(name: string): boolean {
  try {
    return readFileSync(`/proc/sys/net/bridge/${name}`, "utf8").trim() === "1";
  } catch {
    return false;
  }
}

/** Fields that later versions of the API dropped go to the clients that may read them. */
function infoAsOf(version: string, info: Json): Json {
  const before = (limit: string) => compareVersions(version, limit) < 0;
  const { FirewallBackend, ...older } = info;
  return {
    ...(before("1.49") ? older : info),
    ...(before("1.50") && {
      BridgeNfIptables: isOn("bridge-nf-call-iptables"),
      BridgeNfIp6tables: isOn("bridge-nf-call-ip6tables"),
    }),
    ...(before("1.42") && { KernelMemory: false, KernelMemoryTCP: false }),
    ...(before("1.25") && {
      ExecutionDriver: "<not supported>",
      // In its first form: names alone.
      SecurityOptions: (info.SecurityOptions as string[]).map((option) => option.replace(/^name=([^,]*).*$/, "$1")),
    }),
  };
}

function usageAsOf(version: string, usage: Json): Json {
  const images = Array.isArray(usage.Images) ? usage.Images.map((image: Json) => sizesAsOf(version, image)) : null;
  return { ...usage, Images: images, ...(compareVersions(version, "1.42") < 0 && { BuilderSize: 0 }) };
}

export function systemRoutes(engine: Engine, builder: Builder): ApiRoute[] {
  return [
    route("GET", "/_ping", () => text("OK")),
    route("HEAD", "/_ping", () => {
      // The command line's first word: an `exec` follows sooner than the kernel would be ready for it.
      setImmediate(() => engine.runtime.expectExec());
      return text("");
    }),
    route("GET", "/version", async () => json(await engine.system.version())),
    route("GET", "/info", async ({ version }) => json(infoAsOf(version, await engine.system.info()))),
    route("GET", "/system/df", async ({ version, query }) => {
      const types = query.all("type");
      const usage = await engine.system.diskUsage(types);
      const cache = types.length === 0 || types.includes("build-cache") ? await builder.cache.list() : undefined;
      return json(usageAsOf(version, { ...usage, BuildCache: cache?.map(cacheDocument) ?? null }));
    }),
    route("GET", "/events", (request) => {
      const { query, signal } = request;
      return jsonStream(
        engine.events.watch({
          ...(query.has("since") && { since: query.string("since") }),
          ...(query.has("until") && { until: query.string("until") }),
          filters: query.filters(),
          signal,
        }),
      );
    }),
    route("POST", "/auth", async (request) => {
      await engine.images.login(await request.json(credentials), request.signal);
      return json({ Status: "Login Succeeded", IdentityToken: "" });
    }),
  ];
}
