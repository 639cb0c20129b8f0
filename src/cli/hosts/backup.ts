/** Saves the swarm's state on a manager. The files hold the swarm's keys, so only the last few are kept. */
import { singleQuoted } from "../../base/quoting.ts";
import { print } from "../follow.ts";
import type { SurveyedHost } from "./facts.ts";

const BACKUP_DIRECTORY = "/var/backups/skein";
const KEPT_BACKUPS = 3;
const backupName = /^swarm-\d{8}T\d{6}Z\.tar$/;

/** Of the names in the directories, the backups to delete. `latest` is kept even if a wrong clock has named the others. */
export const expiredBackups = (names: readonly string[], latest: string): string[] =>
  [...new Set(names)]
    .filter((name) => backupName.test(name) && name !== latest)
    .sort()
    .slice(0, 1 - KEPT_BACKUPS);

/** Returns the backup's name. */
export async function backUp({ name, session, engine }: SurveyedHost): Promise<string> {
  const file = `swarm-${new Date().toISOString().replace(/[-:]|\.\d+/g, "")}.tar`;
  const script = `install -d -m 700 ${BACKUP_DIRECTORY}
skein swarm backup --online --data-root ${singleQuoted(engine?.dataRoot ?? "")} ${BACKUP_DIRECTORY}/${file}`;
  await session.run("back up the swarm's state", script);
  print(`${name}: saved the swarm's state in ${BACKUP_DIRECTORY}/${file}`);
  return file;
}

/** Counts across the hosts, because each backup may be on another manager. */
export async function deleteExpiredBackups(hosts: readonly SurveyedHost[], latest: string): Promise<void> {
  const found = new Map<SurveyedHost, string[]>();
  const list = `[ ! -d ${BACKUP_DIRECTORY} ] || ls ${BACKUP_DIRECTORY}`;
  for (const host of hosts) found.set(host, (await host.session.run("list the backups", list)).split("\n"));
  const expired = expiredBackups([...found.values()].flat(), latest);
  for (const [{ name, session }, files] of found) {
    for (const file of files.filter((candidate) => expired.includes(candidate))) {
      await session.run("delete an old backup", `rm ${BACKUP_DIRECTORY}/${file}`);
      print(`${name}: deleted the old backup ${file}`);
    }
  }
}
