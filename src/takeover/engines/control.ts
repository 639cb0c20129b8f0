/** Starts and stops both engines, as systemd units or as plain processes. Every operation can be repeated. */
import { spawnSync } from "node:child_process";
import { existsSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { invalid, SkeinError, unavailable } from "../../base/errors.ts";
import { packageRoot } from "../../base/installation.ts";
import { isAlive, type ProcessRef, processRef, signal, startDetached, terminate } from "../../base/process/process.ts";
import { makeDirectory, namesIn, readFileIfAny, syncDirectory, writeFileAtomic } from "../../base/storage/file.ts";
import { takeoverMarker } from "../../daemon/docker-install.ts";
import { LOCK, lockDataRoot } from "../../engine/data-root.ts";
import { holderOf } from "../../kernel/lock.ts";
import { EngineClient, waitUntil } from "./client.ts";
import { type DockerInstallation, dockerUnits, SKEIN_UNIT, type SkeinInstallation, unitProperty } from "./discovery.ts";
import { installDockerUnits, removeDockerUnits } from "./docker-units.ts";
import { dockerdOf, processesOf, systemctl } from "./processes.ts";

const START_TIMEOUT_MS = 180_000;
/** How long a container that outlived its engine may take to exit. */
const GRACE_MS = 120_000;

export interface EngineControl {
  readonly name: "Docker" | "Skein";
  readonly root: string;
  readonly client: EngineClient;
  /** Unlike a request, this never starts a socket-activated engine. */
  isRunning(): boolean;
  /** Resolves when the API responds. */
  start(): Promise<void>;
  /** Stops the engine with all its containers, and prevents it from starting again. */
  stop(): Promise<void>;
  /** Makes the engine start at boot. */
  enable(): void;
}

/** Masking creates a link in /etc/systemd/system, so systemd cannot mask a unit whose own file is there. */
const isMaskable = (unit: string): boolean => unitProperty(unit, "FragmentPath") !== `/etc/systemd/system/${unit}`;
const loadedUnits = () => dockerUnits.filter((unit) => unitProperty(unit, "LoadState") === "loaded");

export function dockerControl(docker: DockerInstallation, fallbackLog: string): EngineControl {
  const client = new EngineClient(docker.socket);
  return {
    name: "Docker",
    root: docker.root,
    client,
    isRunning: () => dockerdOf(docker.root, docker.command) !== undefined,
    async start() {
      if (docker.isUnit) {
        systemctl("unmask", ...dockerUnits);
        // Reset the start counter, because Docker's unit allows only three starts a minute.
        spawnSync("systemctl", ["reset-failed", ...dockerUnits]);
        startUnit("docker.service");
        return;
      }
      const log = docker.logFile || fallbackLog;
      const env = Object.fromEntries(docker.env.map((pair) => pair.split(/=(.*)/s, 2)));
      // An interrupted command may have left dockerd starting or stopping.
      const running = dockerdOf(docker.root, docker.command);
      if (running) await settles(client, "docker", running);
      const daemon =
        running && isAlive(running) ? running : startDetached(docker.command, log, { env, cwd: docker.cwd });
      await responds(client, "docker", daemon, log);
    },
    async stop() {
      if (docker.isUnit) {
        const units = loadedUnits();
        if (units.length > 0) {
          // Mask last: a masked unit loses its settings, including how it is stopped.
          systemctl("disable", "--now", ...units);
          const maskable = units.filter(isMaskable);
          if (maskable.length > 0) systemctl("mask", ...maskable);
        }
      }
      const dockerd = dockerdOf(docker.root, docker.command);
      if (dockerd) await terminate(dockerd, "SIGTERM", Number.POSITIVE_INFINITY);
    },
    enable() {
      if (docker.enabledUnits.length > 0) systemctl("enable", ...docker.enabledUnits);
    },
  };
}

/** Controls skeind. With `hasDockerUnits`, `start` also makes Skein provide docker.service, which `stop` undoes. */
export function skeinControl(skein: SkeinInstallation, hasDockerUnits = false): EngineControl {
  const { dataRoot } = skein;
  const marker = takeoverMarker(dataRoot);
  return {
    name: "Skein",
    root: dataRoot,
    get client() {
      const socket = skein.config().endpoints.find((endpoint) => endpoint.kind === "unix");
      if (!socket) throw invalid("skeind has no unix socket; add one to its hosts");
      return new EngineClient(socket.path);
    },
    // `stop` writes the marker first, so a daemon that is still alive while the marker exists is shutting down.
    isRunning: () => !existsSync(marker) && skeindOf(dataRoot) !== undefined,
    async start() {
      if (existsSync(marker)) await this.stop();
      allowSkein(dataRoot);
      if (hasDockerUnits) installDockerUnits();
      if (skein.isUnit) return startUnit(SKEIN_UNIT);
      const { runDir } = skein.config();
      makeDirectory(runDir, 0o711);
      const log = join(runDir, "skeind.log");
      const daemon = skeindOf(dataRoot) ?? startDetached([join(packageRoot, "bin/skeind"), ...skein.flags], log);
      await responds(this.client, "skein", daemon, log);
    },
    async stop() {
      writeFileAtomic(marker, "");
      if (skein.isUnit) {
        systemctl("disable", SKEIN_UNIT);
        removeDockerUnits();
      }
      const daemon = skeindOf(dataRoot);
      // SIGPWR stops the containers too.
      if (daemon) signal(daemon, "SIGPWR");
      if (skein.isUnit) systemctl("stop", SKEIN_UNIT);
      await waitUntil(Number.POSITIVE_INFINITY, () => !isAlive(daemon));
    },
    enable() {
      if (skein.isUnit) systemctl("enable", SKEIN_UNIT);
    },
  };
}

/** Removes the marker that keeps skeind from starting on half-converted state. */
export function allowSkein(dataRoot: string): void {
  const marker = takeoverMarker(dataRoot);
  rmSync(marker, { force: true });
  syncDirectory(dirname(marker));
}

/** The daemon that holds the data root's lock. */
function skeindOf(dataRoot: string): ProcessRef | undefined {
  const pid = /^pid (\d+),/.exec(holderOf(join(dataRoot, LOCK)))?.[1];
  if (pid === undefined) return undefined;
  using lock = lockDataRoot(dataRoot);
  return lock ? undefined : processRef(Number(pid));
}

function startUnit(unit: string): void {
  try {
    systemctl("start", unit);
  } catch (cause) {
    throw new SkeinError("unavailable", `failed to start ${unit}`, { hint: `see journalctl -u ${unit}`, cause });
  }
}

/** Waits until a daemon responds or exits. */
const settles = (client: EngineClient, kind: string, daemon: ProcessRef): Promise<boolean> =>
  waitUntil(START_TIMEOUT_MS, async () => !isAlive(daemon) || (await client.ping()) === kind);

async function responds(client: EngineClient, kind: string, daemon: ProcessRef, log: string): Promise<void> {
  await settles(client, kind, daemon);
  if (isAlive(daemon) && (await client.ping()) === kind) return;
  const lastLines = (readFileIfAny(log) ?? "").trim().split("\n").slice(-3).join("\n");
  throw new SkeinError("unavailable", `failed to start ${kind}d: ${lastLines}`, { hint: `see ${log}` });
}

/** Stops containers that outlived their engine because it was killed. A volume must never move while it is in use. */
export async function stopSurvivors(root: string): Promise<void> {
  // Plugins come last, because they serve the containers' volumes.
  for (const dir of ["containers", "plugins"]) await stopProcessesOf(new Set(namesIn(join(root, dir))));
}

async function stopProcessesOf(ids: ReadonlySet<string>): Promise<void> {
  for (const name of ["SIGTERM", "SIGKILL"] as const) {
    const survivors = processesOf(ids);
    if (survivors.length === 0) return;
    for (const survivor of survivors) signal(survivor, name);
    await waitUntil(GRACE_MS, () => !survivors.some(isAlive));
  }
  const [left] = processesOf(ids);
  if (left) throw unavailable(`failed to stop process ${left.pid} of a container`);
}
