/**
 * A libnftables context that can be switched between network namespaces by swapping its netlink socket.
 *
 * The library creates a socket for each context and waits on it with select(), and glibc aborts the process if the
 * descriptor is 1024 or more. So only two contexts exist, created while the process has few descriptors, and each
 * namespace's socket is duplicated onto that number. This also saves creating a context, and waiting for its socket to
 * close, on every namespace switch.
 */
import { KernelError } from "../error.ts";
import * as libc from "../libc.ts";
import { makeRoomForBatches, NETLINK_NETFILTER } from "../netlink/socket.ts";
import { isInUserNamespace } from "../process/user-namespace.ts";
import { openNftLibrary } from "./nft-library.ts";

const FD_SETSIZE = 1024;
const SO_PROTOCOL = 38;
const SO_DOMAIN = 39;
const SOL_NETLINK = 270;
const NETLINK_EXT_ACK = 11;
/** Creating a context is retried, because another thread may take the expected descriptor number first. */
const MAX_ATTEMPTS = 100;

type RunScript = ((ctx: unknown, script: string) => number) & {
  async(ctx: unknown, script: string, done: (error: unknown, status: number) => void): void;
};

export type NftLibrary = ReturnType<typeof loadNftLibrary>;

export function loadNftLibrary() {
  let lib: ReturnType<typeof openNftLibrary>;
  try {
    lib = openNftLibrary();
  } catch {
    throw new KernelError("ENOSYS", "nftables", "libnftables.so.1 is not installed (package libnftables1)");
  }
  return {
    create: lib.func("void *nft_ctx_new(uint32_t flags)") as (flags: number) => unknown,
    free: lib.func("void nft_ctx_free(void *ctx)") as (ctx: unknown) => void,
    bufferOutput: lib.func("int nft_ctx_buffer_output(void *ctx)") as (ctx: unknown) => number,
    bufferError: lib.func("int nft_ctx_buffer_error(void *ctx)") as (ctx: unknown) => number,
    output: lib.func("str nft_ctx_get_output_buffer(void *ctx)") as (ctx: unknown) => string | null,
    error: lib.func("str nft_ctx_get_error_buffer(void *ctx)") as (ctx: unknown) => string | null,
    setFlags: lib.func("void nft_ctx_output_set_flags(void *ctx, uint flags)") as (ctx: unknown, f: number) => void,
    setDryRun: lib.func("void nft_ctx_set_dry_run(void *ctx, bool dry)") as (ctx: unknown, dry: boolean) => void,
    runFile: lib.func("int nft_run_cmd_from_filename(void *ctx, str name)") as (ctx: unknown, name: string) => number,
    run: lib.func("int nft_run_cmd_from_buffer(void *ctx, str script)") as RunScript,
  };
}

/** Creates a socket like the library's own, in the thread's namespace. */
export function nftSocket(): number {
  const fd = libc.socket(libc.AF_NETLINK, libc.SOCK_RAW | libc.SOCK_NONBLOCK, NETLINK_NETFILTER);
  libc.setsockopt(fd, SOL_NETLINK, NETLINK_EXT_ACK, 1);
  // The library enlarges the socket's buffers only with the forcing options, which a user namespace forbids.
  if (isInUserNamespace) makeRoomForBatches(fd);
  return fd;
}

export interface NftResult {
  readonly output: string;
  /** The error message, or undefined on success. */
  readonly problem: string | undefined;
}

export class NftContext {
  readonly #lib: NftLibrary;
  readonly #context: unknown;
  /** The descriptor that the library uses. */
  readonly #slot: number;
  /** A socket that occupies `#slot` while no namespace's socket does, so that no other file gets that number. */
  readonly #placeholder: number;
  #lent: number | undefined;

  constructor(lib: NftLibrary) {
    this.#lib = lib;
    [this.#context, this.#slot] = createAtKnownNumber(lib);
    this.#placeholder = libc.duplicate(this.#slot);
    libc.duplicateTo(this.#placeholder, this.#slot);
    lib.bufferOutput(this.#context);
    lib.bufferError(this.#context);
  }

  /** Sends later scripts through this socket. Call `takeBack` before closing it. */
  lend(socket: number): void {
    if (this.#lent === socket) return;
    this.takeBack(this.#lent);
    libc.duplicateTo(socket, this.#slot);
    this.#lent = socket;
  }

  takeBack(socket: number | undefined): void {
    if (socket === undefined || this.#lent !== socket) return;
    this.#flushCache();
    libc.duplicateTo(this.#placeholder, this.#slot);
    this.#lent = undefined;
  }

  run(script: string, flags: number): NftResult {
    this.#lib.setFlags(this.#context, flags);
    // A SIGCHLD while libnftables waits for the kernel's response would make it report a committed transaction as
    // failed.
    return this.#result(libc.withoutSignals(() => this.#lib.run(this.#context, script)));
  }

  /** Runs on a pool thread. The context must not be used until it settles. */
  async runAsync(script: string, flags: number): Promise<NftResult> {
    this.#lib.setFlags(this.#context, flags);
    const { promise, resolve, reject } = Promise.withResolvers<number>();
    this.#lib.run.async(this.#context, script, (error, status) => (error ? reject(error) : resolve(status)));
    // A normal exit waits for the pool thread, which calls back into this thread (`nft-newer-sets.ts`). That would
    // deadlock, so an exit during the call skips the wait.
    process.on("exit", libc.exitNow);
    return this.#result(await promise.finally(() => process.off("exit", libc.exitNow)));
  }

  /** Dry-runs the script in a file. */
  check(path: string): NftResult {
    this.#lib.setDryRun(this.#context, true);
    try {
      return this.#result(this.#lib.runFile(this.#context, path));
    } finally {
      this.#lib.setDryRun(this.#context, false);
      this.#flushCache();
    }
  }

  /**
   * Flushes the library's cache by running an invalid script. The library trusts its cache while the generation ID is
   * unchanged, but a dry run does not change the ID, and another namespace may have the same ID.
   */
  #flushCache(): void {
    this.run("nonsense", 0);
  }

  #result(status: number): NftResult {
    const output = this.#lib.output(this.#context) ?? "";
    const problem = (this.#lib.error(this.#context) ?? "").trim();
    return { output, problem: status === 0 ? undefined : problem };
  }
}

/**
 * Creates a context and finds its descriptor, which the library does not expose. A new descriptor gets the lowest free
 * number.
 */
function createAtKnownNumber(lib: NftLibrary): [context: unknown, fd: number] {
  for (let tries = 0; tries < MAX_ATTEMPTS; tries++) {
    const free = libc.memfd("free");
    libc.close(free);
    if (free >= FD_SETSIZE) break;
    const context = lib.create(0);
    if (!context) throw new KernelError("ENOMEM", "nftables");
    if (isOfNetfilter(free)) return [context, free];
    lib.free(context);
  }
  throw new KernelError("EMFILE", "nftables", `no descriptor below ${FD_SETSIZE} is free`);
}

function isOfNetfilter(fd: number): boolean {
  try {
    const option = (name: number) => libc.getsockopt(fd, libc.SOL_SOCKET, name);
    return option(SO_DOMAIN) === libc.AF_NETLINK && option(SO_PROTOCOL) === NETLINK_NETFILTER;
  } catch {
    return false;
  }
}
