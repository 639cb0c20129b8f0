/** Enlarges the pipe of a container's output, so that the container does not block while the daemon is down. */
import { closeSync, constants, openSync } from "node:fs";
import { setPipeSize, setThreadRealUid } from "../libc.ts";

/** The default of `fs.pipe-max-size`. Memory is allocated only for unread data. */
export const PIPE_BYTES = 1024 * 1024;
/**
 * The user that enlarged pipes are accounted to. The kernel counts a pipe's capacity against the real user of the
 * thread that opens it first. Above `fs.pipe-user-pages-soft`, that user's unprivileged processes get pipes of only 8
 * KiB. For root, 32 containers would reach the limit, and it would hit the programs in all containers. No account has
 * this id, which is -1 in 16 bits.
 */
const ACCOUNTED_UID = 65_535;

/**
 * Enlarges a FIFO's pipe. Call this before anything else opens the FIFO. The size lasts while any descriptor is open,
 * so open the FIFO before disposing of the result. Returns undefined, and leaves the default size, if the kernel
 * refuses.
 */
export function enlargePipe(fifo: string): Disposable | undefined {
  const uid = process.getuid?.() ?? 0;
  if (!setThreadRealUid(ACCOUNTED_UID)) return undefined;
  let fd: number;
  try {
    fd = openSync(fifo, constants.O_RDONLY | constants.O_NONBLOCK);
  } finally {
    setThreadRealUid(uid);
  }
  if (setPipeSize(fd, PIPE_BYTES)) return { [Symbol.dispose]: () => closeSync(fd) };
  closeSync(fd);
  return undefined;
}
