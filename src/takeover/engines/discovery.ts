/** Finds out where both engines keep their files and how they are started. Changes nothing. */
import { existsSync, readFileSync, readlinkSync, statSync } from "node:fs";
import { invalid, SkeinError } from "../../base/errors.ts";
import { bool, type Decoded, list, str, struct } from "../../base/go-json.ts";
import { realPath } from "../../base/storage/file.ts";
import { fromFlags } from "../../daemon/flags.ts";
import { SKEIN_CONFIG } from "../../daemon/setting-sources.ts";
import { type DaemonConfig, readSettings } from "../../daemon/settings.ts";
import { engineInfo } from "../inventory.ts";
import { EngineClient } from "./client.ts";
import { dockerdOf, executeProgram, readNulSeparated } from "./processes.ts";

export const SKEIN_UNIT = "skeind.service";
export const dockerUnits = ["docker.socket", "docker.service"] as const;

export const hasSystemd = (): boolean => existsSync("/run/systemd/system");
export const unitProperty = (unit: string, name: string): string =>
  executeProgram(["systemctl", "show", `--property=${name}`, "--value", "--", unit]).trim();

export interface SkeinInstallation {
  /** The arguments of skeind. */
  readonly flags: readonly string[];
  readonly configFile: string;
  readonly dataRoot: string;
  readonly isUnit: boolean;
  /** Reads the current settings, which a takeover extends. */
  config(): DaemonConfig;
}

export function daemonConfigOf(flags: readonly string[]): DaemonConfig {
  const read = readSettings(flags);
  if ("print" in read) throw invalid(`skeind's --${read.print} does not start the daemon`);
  return read.config;
}

/**
 * Locates Skein's installation. With systemd, skeind's arguments are read from its unit. Otherwise the user must give
 * them, including the data root and the configuration file.
 */
export function findSkein(given: readonly string[]): SkeinInstallation {
  const isUnit = hasSystemd();
  const flags = isUnit ? unitFlags(given) : given;
  const values = fromFlags(flags);
  if (!isUnit && !(values.has("data-root") && values.has("config-file"))) {
    throw new SkeinError("invalid", "this host does not run systemd, so skeind's arguments are required", {
      hint: "append them: -- --data-root /var/lib/skein --config-file /etc/skein/skeind.json",
    });
  }
  const configFile = values.get("config-file")?.at(-1) ?? SKEIN_CONFIG;
  const dataRoot = realPath(daemonConfigOf(flags).dataRoot);
  return { flags, configFile, dataRoot, isUnit, config: () => ({ ...daemonConfigOf(flags), dataRoot }) };
}

function unitFlags(given: readonly string[]): string[] {
  if (given.length > 0) throw invalid(`skeind's arguments come from ${SKEIN_UNIT} on this host; omit them`);
  const command = /argv\[\]=(.*?) ;/.exec(unitProperty(SKEIN_UNIT, "ExecStart"))?.[1];
  if (command !== undefined) return command.split(" ").slice(1);
  throw new SkeinError("notFound", `${SKEIN_UNIT} is not installed, or is masked`, {
    hint: "install Skein's package, or copy etc/skeind.service to /etc/systemd/system",
  });
}

/** Everything needed to start this Docker again. It is stored in the journal. */
export const dockerInstallation = struct({
  socket: str,
  root: str,
  isUnit: bool,
  enabledUnits: list(str),
  /** The program and its arguments. */
  command: list(str),
  /** The environment of dockerd. If it runs as a unit, only the proxy variables are recorded. */
  env: list(str),
  /** `cwd` and `logFile` are set only if Docker does not run as a systemd unit. */
  cwd: str,
  logFile: str,
});
export type DockerInstallation = Decoded<typeof dockerInstallation>;

/** Whether a process belongs to a unit. The unit's main process may be a wrapper script, so its cgroup counts too. */
function runsInUnit(pid: number, unit: string): boolean {
  if (unitProperty(unit, "MainPID") === String(pid)) return true;
  // A process can be in both hierarchies while systemd manages only one, as in a container on a host with cgroups v1.
  const cgroups = readFileSync(`/proc/${pid}/cgroup`, "utf8").matchAll(/^(?:0:|\d+:name=systemd):(.+)$/gm);
  return [...cgroups].map(([, path]) => path).includes(unitProperty(unit, "ControlGroup"));
}

export async function findDocker(socket: string): Promise<DockerInstallation> {
  const client = new EngineClient(socket);
  const engine = await client.ping();
  if (engine === "skein") throw new SkeinError("conflict", `the engine at ${socket} is already Skein`);
  if (!engine) {
    throw new SkeinError("unavailable", `Docker does not respond at ${socket}`, {
      hint: "start Docker, or name its socket with --host",
    });
  }
  const root = realPath((await client.get("/info", engineInfo)).DockerRootDir);
  const dockerd = dockerdOf(root);
  if (!dockerd) {
    throw new SkeinError("notFound", `the Docker at ${socket} is not this host's own dockerd`, {
      hint: "rootless Docker, Docker's snap, Docker Desktop and Docker in a container cannot be taken over from outside",
    });
  }
  const proc = `/proc/${dockerd.pid}`;
  const command = [
    readlinkSync(`${proc}/exe`).replace(/ \(deleted\)$/, ""),
    ...readNulSeparated(`${proc}/cmdline`).slice(1),
  ];
  if (hasSystemd()) {
    if (!runsInUnit(dockerd.pid, "docker.service")) {
      throw new SkeinError("notImplemented", "this dockerd does not run as docker.service", {
        hint: "Docker's snap and other units cannot be taken over",
      });
    }
    const enabledUnits = dockerUnits.filter((unit) => unitProperty(unit, "UnitFileState") === "enabled");
    const env = readNulSeparated(`${proc}/environ`).filter((pair) => /^(https?|no)_proxy=./i.test(pair));
    return { socket, root, isUnit: true, enabledUnits, command, env, cwd: "", logFile: "" };
  }
  const logFile = statSync(`${proc}/fd/2`).isFile() ? readlinkSync(`${proc}/fd/2`) : "";
  const env = readNulSeparated(`${proc}/environ`);
  const cwd = readlinkSync(`${proc}/cwd`);
  return { socket, root, isUnit: false, enabledUnits: [], command, env, cwd, logFile };
}
