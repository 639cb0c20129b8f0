/**
 * How `skein swarm backup` reaches a running manager: HTTP on a unix socket that only the owner of the state directory
 * can open. The response is the archive, or an error as text. It is deliberately not part of the Engine API, whose
 * clients would get the swarm's keys.
 */

/** A subdirectory of the state directory, for the socket and the copy in progress. It is not part of a backup. */
export const BACKUP_DIR = "backup";
export const BACKUP_SOCKET = "socket";
/** A response header: "false" if no quorum confirmed that the archive has the latest writes. */
export const CURRENT_HEADER = "skein-backup-current";
