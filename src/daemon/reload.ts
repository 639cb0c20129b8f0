/**
 * Reloads the settings on SIGHUP and applies those that can change at run time. The configuration objects are mutated
 * in place, because the engine's components hold references to them and read them on demand.
 */
import { hostname } from "node:os";
import { invalid, messageOf } from "../base/errors.ts";
import type { Logger } from "../base/log.ts";
import { engineId } from "../engine/id.ts";
import type { Engine } from "../engine/types.ts";
import { useProxies } from "../base/http/agents.ts";
import { type DaemonConfig, readSettings } from "./settings.ts";

const parts = ["containers", "registries", "transfers", "buildCache", "labels", "nodeLabels", "ociRuntimes"] as const;

function replace(target: object, source: object): void {
  if (Array.isArray(target) && Array.isArray(source)) {
    target.splice(0, target.length, ...source);
    return;
  }
  for (const key of Object.keys(target)) if (!Object.hasOwn(source, key)) Reflect.deleteProperty(target, key);
  Object.assign(target, source);
}

/** Applies a configuration that has already been validated, so a reload is all or nothing. */
export function reload(running: DaemonConfig, next: DaemonConfig): void {
  for (const part of parts) replace(running[part], next[part]);
  replace(running.live, next.live);
  running.fromDocker = next.fromDocker;
  running.awaitingRestart = Object.keys(next.startValues).filter(
    (name) => next.startValues[name] !== running.startValues[name],
  );
  useProxies(next.live.proxies);
}

/** The attributes of Docker's `reload` event. */
const attributesOf = ({ containers, labels, live, ociRuntimes, registries, transfers }: DaemonConfig) => ({
  debug: String(live.logLevel === "debug"),
  "default-cgroupns-mode": containers.cgroupnsMode ?? "",
  "default-ipc-mode": containers.ipcMode,
  "default-runtime": ociRuntimes[0]?.name ?? "",
  "default-shm-size": String(containers.shmSize),
  "insecure-registries": JSON.stringify(registries.insecure),
  labels: JSON.stringify(labels),
  "live-restore": String(live.liveRestore),
  "max-concurrent-downloads": String(transfers.downloads),
  "max-concurrent-uploads": String(transfers.uploads),
  "max-download-attempts": String(transfers.attempts),
  "registry-mirrors": JSON.stringify(registries.mirrors),
  runtimes: ociRuntimes.map(({ name, path }) => `${name}:${path}`).join(" "),
});

export function reloadFrom(
  argv: readonly string[],
  env: NodeJS.ProcessEnv,
  running: DaemonConfig,
  { events }: Pick<Engine, "events">,
  log: Logger,
): void {
  try {
    const asked = readSettings(argv, env);
    if (!("config" in asked)) throw invalid("there are no settings");
    reload(running, asked.config);
  } catch (error) {
    log.error("failed to reload settings; keeping the current ones", { error: messageOf(error) });
    return;
  }
  const attributes = { name: running.hostname ?? hostname(), ...attributesOf(running) };
  events.emit({ type: "daemon", action: "reload", id: engineId(running.dataRoot), attributes });
  log.info("settings reloaded; changes to sockets, directories and networks require a restart");
}
