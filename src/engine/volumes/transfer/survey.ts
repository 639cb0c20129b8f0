/**
 * Reports what the leader needs to know before it moves volumes: their state, size and users, anything that prevents
 * the move, and this node's free space.
 */
import { existsSync, realpathSync } from "node:fs";
import { statfs } from "node:fs/promises";
import { dirname } from "node:path";
import { conflict } from "../../../base/errors.ts";
import { mountPointsIn } from "../../../kernel/mounts/mount.ts";
import type { NodeSurvey, VolumeSurvey } from "../../../swarm/volumes/transfers.ts";
import type { Volume } from "../../store/volume-record.ts";
import type { TransferHost } from "./types.ts";

export function volumeSurveyState(volume: Volume | undefined): VolumeSurvey["state"] {
  if (!volume) return "missing";
  if (!volume.sealed) return "present";
  return volume.sealed.movedTo === undefined ? "sealed" : "tombstone";
}

/** Lists the reasons why a volume cannot be moved, as far as they can be seen without reading its files. */
function obstaclesOf({ unread, plugin, options, path }: Volume): string[] {
  if (unread !== undefined) return [`${unread}: repair that file`];
  const elsewhere =
    "so its files are not this node's: make them available on the target, and run 'skein service release'";
  if (plugin) return [`it belongs to the plugin ${plugin.driver}, ${elsewhere}`];
  if (options.type) return [`it has mount options (type=${options.type}), ${elsewhere}`];
  if (!existsSync(path)) return [`its files are not at ${path}: restore them`];
  // Refuse a symlink: a commit would rename only the link, and mounts below its target would go unnoticed.
  const real = realpathSync(path);
  if (real !== path) return [`${path} is a symbolic link to ${real}: move that directory into its place`];
  return mountPointsIn(dirname(path)).map((at) => `something is mounted at ${at}: unmount it`);
}

export const isCopyable = ({ store }: TransferHost, name: string): boolean => obstaclesOf(store.get(name)).length === 0;

/** Returns the volume, or throws why its files cannot be copied or renamed. */
export function copyable({ store }: TransferHost, name: string): Volume {
  const volume = store.get(name);
  const [obstacle] = obstaclesOf(volume);
  if (obstacle !== undefined) throw conflict(`volume ${name} cannot be moved: ${obstacle}`);
  return volume;
}

export async function surveyVolumes(
  host: TransferHost,
  names: readonly string[],
  measure: boolean,
): Promise<NodeSurvey> {
  const volumes: VolumeSurvey[] = [];
  for (const name of names) {
    const volume = host.store.find(name);
    const state = volumeSurveyState(volume);
    const obstacles = volume && state === "present" ? obstaclesOf(volume) : [];
    const isMeasured = measure && volume && state === "present" && obstacles.length === 0;
    const { bytes = 0, files = 0, obstacle = undefined } = isMeasured ? await host.jobs.measure(volume.path) : {};
    if (obstacle !== undefined) obstacles.push(obstacle);
    volumes.push({ name, state, bytes, files, labels: volume?.labels ?? {}, users: host.usersOf(name), obstacles });
  }
  const { bavail, bsize } = await statfs(host.dir);
  return { freeBytes: bavail * bsize, volumes };
}
