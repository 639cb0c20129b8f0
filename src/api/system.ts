/** /_ping, /version, /info, /events, /system/df, /auth. */
import { readFileSync } from "node:fs";
import { str, struct } from "../base/go-json.ts";
import type { Builder } from "../build/types.ts";
import type { Engine, Json } from "../engine/types.ts";
import { diskUsage } from "./disk-usage.ts";
import { eventsReply } from "./events.ts";
import { json, text } from "./http/reply.ts";
import { type ApiRoute, route } from "./http/router.ts";
import { compareVersions } from "./http/version.ts";

const credentials = struct({ username: str, password: str, serveraddress: str, identitytoken: str });

/** Reads a boolean sysctl that only older API versions report. */
function isOn(name: string): boolean {
  try {
    return readFileSync(`/proc/sys/net/bridge/${name}`, "utf8").trim() === "1";
  } catch {
    return false;
  }
}

/** Adds the fields that later API versions removed, for clients of older versions. */
function infoAsOf(version: string, info: Json): Json {
  const before = (limit: string) => compareVersions(version, limit) < 0;
  const { CDISpecDirs, DiscoveredDevices, FirewallBackend, ...older } = info;
  return {
    ...older,
    ...(!before("1.44") && { CDISpecDirs }),
    ...(!before("1.49") && { FirewallBackend }),
    ...(!before("1.50") && { DiscoveredDevices }),
    ...(before("1.50") && {
      BridgeNfIptables: isOn("bridge-nf-call-iptables"),
      BridgeNfIp6tables: isOn("bridge-nf-call-ip6tables"),
    }),
    ...(before("1.42") && { KernelMemory: false, KernelMemoryTCP: false }),
    ...(before("1.25") && {
      ExecutionDriver: "<not supported>",
      // The original format lists only names.
      SecurityOptions: (info.SecurityOptions as string[]).map((option) => option.replace(/^name=([^,]*).*$/, "$1")),
    }),
  };
}

export function systemRoutes(engine: Engine, builder: Builder): ApiRoute[] {
  return [
    route("GET", "/_ping", () => text("OK")),
    route("HEAD", "/_ping", () => {
      // Every CLI command starts with a ping. An `exec` may follow sooner than the kernel could prepare for it on
      // demand.
      setImmediate(() => engine.runtime.expectExec());
      return text("");
    }),
    route("GET", "/version", async () => json(await engine.system.version())),
    route("GET", "/info", async ({ version }) => json(infoAsOf(version, await engine.system.info()))),
    route("GET", "/system/df", async (request) => json(await diskUsage(engine, builder, request))),
    route("GET", "/events", (request) => eventsReply(engine, request)),
    route("POST", "/auth", async (request) => {
      await engine.images.login(await request.json(credentials), request.signal);
      return json({ Status: "Login Succeeded", IdentityToken: "" });
    }),
  ];
}
