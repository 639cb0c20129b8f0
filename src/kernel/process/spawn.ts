/**
 * A child process by `posix_spawn`, for where milliseconds count: Node's own way copies the page tables of this process first, 3 ms
 * for a daemon of 100 MB, in which it does nothing else. This one takes a tenth. Nobody is told of its end.
 */
import koffi from "koffi";
import { KernelError } from "../error.ts";

/** At first use: older C libraries lack some of it. */
function load() {
  const lib = koffi.load(null);
  return {
    spawn: lib.func(
      "int posix_spawn(_Out_ int *pid, const char *path, void *actions, void *attributes, const char **args, const char **environment)",
    ),
    initActions: lib.func("int posix_spawn_file_actions_init(void *actions)"),
    open: lib.func(
      "int posix_spawn_file_actions_addopen(void *actions, int fd, const char *path, int flags, uint mode)",
    ),
    duplicate: lib.func("int posix_spawn_file_actions_adddup2(void *actions, int fd, int wanted)"),
    directory: lib.func("int posix_spawn_file_actions_addchdir_np(void *actions, const char *path)"),
    destroyActions: lib.func("int posix_spawn_file_actions_destroy(void *actions)"),
    initAttributes: lib.func("int posix_spawnattr_init(void *attributes)"),
    setFlags: lib.func("int posix_spawnattr_setflags(void *attributes, short flags)"),
    setDefault: lib.func("int posix_spawnattr_setsigdefault(void *attributes, void *signals)"),
    closeFrom: lib.func("int posix_spawn_file_actions_addclosefrom_np(void *actions, int fd)"),
    wait: lib.func("int waitpid(int pid, void *status, int options)"),
  };
}
let library: ReturnType<typeof load> | undefined;

/** More than either of C's structures takes. */
const ROOM = 1024;
const SET_SIGNALS = 0x04;
const SET_MASK = 0x08;
const NEW_SESSION = 0x80;
const O_RDWR = 2;
const WNOHANG = 1;

export interface SpawnOptions {
  readonly cwd: string;
  /** "NAME=value" */
  readonly environment: readonly string[];
  /** A descriptor of ours that it gets as its fourth and last, after three of /dev/null. */
  readonly descriptor: number;
}

/** Children that have not ended yet, or not been reaped: Node does so for its own only. */
const children = new Set<number>();

function reap(): void {
  for (const pid of children) if (library?.wait(pid, null, WNOHANG) !== 0) children.delete(pid);
}

/** Gives the pid of `program`, which is in a session of its own. */
export function posixSpawn(program: string, args: readonly string[], options: SpawnOptions): number {
  const check = (error: number, operation: string) => {
    if (error !== 0) throw new KernelError(error, operation);
  };
  if (!library) {
    library = load();
    process.on("SIGCHLD", reap);
  }
  const c = library;
  const actions = Buffer.alloc(ROOM);
  const attributes = Buffer.alloc(ROOM);
  check(c.initActions(actions), "spawn");
  try {
    check(c.directory(actions, options.cwd), "spawn");
    // First: it may be one of the others.
    check(c.duplicate(actions, options.descriptor, 3), "spawn");
    for (const fd of [0, 1, 2]) check(c.open(actions, fd, "/dev/null", O_RDWR, 0), "spawn");
    check(c.closeFrom(actions, 4), "spawn");
    check(c.initAttributes(attributes), "spawn");
    check(c.setDefault(attributes, Buffer.alloc(128, 0xff)), "spawn");
    check(c.setFlags(attributes, SET_SIGNALS | SET_MASK | NEW_SESSION), "spawn");
    const pid = [0];
    const words = [program, ...args, null];
    check(c.spawn(pid, program, actions, attributes, words, [...options.environment, null]), `spawn ${program}`);
    const [child] = pid;
    // To signals, 0 would be this process and all of its group.
    if (!child) throw new KernelError("ESRCH", `spawn ${program}`);
    children.add(child);
    return child;
  } finally {
    c.destroyActions(actions);
  }
}
