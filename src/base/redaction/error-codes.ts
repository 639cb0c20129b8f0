/** Reduces a message, which may quote any part of a spec, to the known errors that it names. Pure. */
import { constants } from "node:os";

export const MASK = "[redacted]";

/**
 * Only these phrases are copied from a message. The numbers in them come from Skein or the kernel, not from user text.
 */
const phrases = [
  "^task: non-zero exit \\(\\d{1,3}\\)",
  "out of memory(?: \\(limit [\\d.]{1,7} [KMGT]?i?B\\))?",
  "exited with status 0",
  "the previous run was still active",
  "the swarm had no leader, the managers were restored, or their clock jumped",
  "the leader's clock has passed this time before",
  "unhealthy container",
  "the node is down; if its proxy still runs, it serves earlier domains and passwords",
  "(?:it serves another configuration|if one more fails, nothing can be changed|\\d{1,2} more managers? may fail)",
  "(?:has CRLF line ends|is built for another architecture)",
  "no suitable node",
  "(?:insufficient resources|scheduling constraints not satisfied|unsupported platform|host-mode port already in use)",
  "(?:max replicas per node limit exceed|missing plugin|network policy not supported)",
  "(?:update|rollback) (?:completed|paused|in progress|rolled back)",
  "(?:heartbeat failure|no such image|pull access denied|manifest unknown|unauthorized|certificate)",
  "(?:invalid mount config|bind source path does not exist|failed to mount local volume|invalid reference format)",
  "(?:executable file not found|exec format error|no such file or directory|not a directory|permission denied)",
  "(?:operation not permitted|read-only file system|no space left on device|invalid argument|unable to find user)",
  "(?:address already in use|port is already allocated|connection refused|no route to host|timed out|timeout)",
  "^(?:created|started|starting|preparing|pending task scheduling|assigned|accepted|finished|shutdown)$",
];
const known = new RegExp(phrases.join("|"), "gi");

export function redactToErrorCodes(message: string): string {
  const errnos = (message.match(/\bE[A-Z]{2,15}\b/g) ?? []).filter((word) => Object.hasOwn(constants.errno, word));
  const found = [...new Set([...(message.match(known) ?? []), ...errnos])];
  return message === "" || found[0] === message ? message : [...found, MASK].join("; ");
}
