/** The routes about the daemon as a whole: ping, version, info, disk usage, events and registry login. */
import { str, struct } from "../base/go-json.ts";
import type { Builder } from "../builder/types.ts";
import type { Engine, Json } from "../engine/types.ts";
import { diskUsage } from "./disk-usage.ts";
import { eventsReply } from "./events.ts";
import { json, text } from "./http/reply.ts";
import { type ApiRoute, route, remoteRoute } from "./http/router.ts";
import type { Diagnostics } from "../diagnostics/diagnostics.ts";
import { warningOf } from "../diagnostics/health/findings.ts";
import type { Finding } from "../diagnostics/health/types.ts";
import { nz } from "./swarm/convert/render.ts";
import { swarmInfo } from "./swarm/info.ts";
import { readText } from "../base/storage/file.ts";
import { compareVersions } from "../base/process/programs.ts";

const credentials = struct({ username: str, password: str, serveraddress: str, identitytoken: str });

/** Reads a boolean sysctl that only older API versions report. */
const isOn = (name: string): boolean => readText(`/proc/sys/net/bridge/${name}`).trim() === "1";

/** Limits the warnings in `docker info`, so that they do not bury the rest of its output. */
const MAX_WARNINGS = 20;
const TWO_MANAGERS =
  "WARNING: Running Swarm in a two-manager configuration. This configuration provides\n" +
  "         no fault tolerance, and poses a high risk to lose control over the cluster.\n" +
  "         Refer to https://docs.docker.com/engine/swarm/admin_guide/ to configure the\n" +
  "         Swarm for fault-tolerance.";

async function info(engine: Engine, diagnostics: Diagnostics): Promise<Json> {
  const [document, findings] = await Promise.all([engine.system.info(), diagnostics.findings()]);
  const swarm = swarmInfo(engine.swarm);
  const hasTwoManagers = "Managers" in swarm && swarm.Managers === 2;
  const warnings = (all: readonly Finding[]) => {
    const texts = all.map((finding) =>
      finding.code === "managers-even" && hasTwoManagers ? TWO_MANAGERS : `WARNING: ${warningOf(finding)}`,
    );
    const more = `WARNING: ${texts.length - MAX_WARNINGS} more; see skein doctor`;
    return nz(texts.length > MAX_WARNINGS + 1 ? [...texts.slice(0, MAX_WARNINGS), more] : texts);
  };
  const ofMembers = findings.filter(({ check, kind }) =>
    kind !== "host" ? ["nodes", "quorum", "disks"].includes(check) : check === "nodes",
  );
  return { ...document, Swarm: { ...swarm, Warnings: warnings(ofMembers) }, Warnings: warnings(findings) ?? null };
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

export function systemRoutes(engine: Engine, diagnostics: Diagnostics, builder: Builder): ApiRoute[] {
  return [
    route("GET", "/_ping", () => text("OK")),
    route("HEAD", "/_ping", () => {
      // Every CLI command starts with a ping, so prepare for a possible `exec` now. On demand, the kernel's part of
      // that preparation would delay the exec.
      setImmediate(() => engine.runtime.expectExec());
      return text("");
    }),
    remoteRoute("GET", "/version", async () => json(await engine.system.version())),
    remoteRoute("GET", "/info", async ({ version }) => json(infoAsOf(version, await info(engine, diagnostics)))),
    remoteRoute("GET", "/system/df", async (request) => json(await diskUsage(engine, builder, request))),
    route("GET", "/events", (request) => eventsReply(engine, request)),
    route("POST", "/auth", async (request) => {
      await engine.images.login(await request.json(credentials), request.signal);
      return json({ Status: "Login Succeeded", IdentityToken: "" });
    }),
  ];
}
