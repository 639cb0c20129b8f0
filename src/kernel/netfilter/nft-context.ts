/**
 * A context of libnftables that works in whichever namespace a socket is lent to it from.
 *
 * The library makes a socket for each context, and waits on it with select(): with a descriptor of 1024 or more the C library ends
 * the process. So there are two contexts only, made before the process has many descriptors, and the socket of the namespace is put
 * under that number. That also spares each change of a namespace a new context, and the wait for its socket to close.
 */
import koffi from "koffi";
import { KernelError } from "../error.ts";
import * as libc from "../libc.ts";
import { NETLINK_NETFILTER } from "../netlink/socket.ts";

const FD_SETSIZE = 1024;
const [SO_PROTOCOL, SO_DOMAIN] = [38, 39];
const [SOL_NETLINK, NETLINK_EXT_ACK] = [270, 11];
/** Other threads open files, too, and may take the number that was free. */
const TRIES = 100;

type RunScript = ((ctx: unknown, script: string) => number) & {
  async(ctx: unknown, script: string, done: (error: unknown, status: number) => void): void;
};

export type NftLibrary = ReturnType<typeof loadNftLibrary>;

export function loadNftLibrary() {
  let lib: ReturnType<typeof koffi.load>;
  try {
    lib = koffi.load("libnftables.so.1");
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

/** A socket of the thread's namespace, as the library makes its own. */
export function nftSocket(): number {
  const fd = libc.socket(libc.AF_NETLINK, libc.SOCK_RAW | libc.SOCK_NONBLOCK, NETLINK_NETFILTER);
  libc.setsockopt(fd, SOL_NETLINK, NETLINK_EXT_ACK, 1);
  return fd;
}

export interface NftResult {
  readonly output: string;
  /** Undefined where the script was taken. */
  readonly problem: string | undefined;
}

export class NftContext {
  readonly #lib: NftLibrary;
  readonly #context: unknown;
  /** The descriptor that the library uses. */
  readonly #slot: number;
  /** What is there while nothing is lent: the number must not be free for a moment. */
  readonly #own: number;
  #lent: number | undefined;

  constructor(lib: NftLibrary) {
    this.#lib = lib;
    [this.#context, this.#slot] = createAtKnownNumber(lib);
    this.#own = libc.duplicate(this.#slot);
    libc.duplicateTo(this.#own, this.#slot);
    lib.bufferOutput(this.#context);
    lib.bufferError(this.#context);
  }

  /** Scripts go through this socket from now on. It is to be taken back before it is closed. */
  lend(socket: number): void {
    if (this.#lent === socket) return;
    this.takeBack(this.#lent);
    libc.duplicateTo(socket, this.#slot);
    this.#lent = socket;
  }

  takeBack(socket: number | undefined): void {
    if (socket === undefined || this.#lent !== socket) return;
    this.#forget();
    libc.duplicateTo(this.#own, this.#slot);
    this.#lent = undefined;
  }

  run(script: string, flags: number): NftResult {
    this.#lib.setFlags(this.#context, flags);
    // A child that ends while libnftables looks for the kernel's answer would fail a transaction that is done.
    return this.#answer(libc.withoutSignals(() => this.#lib.run(this.#context, script)));
  }

  /** On a pool thread: nothing else is to be asked of this context meanwhile. */
  async runAsync(script: string, flags: number): Promise<NftResult> {
    this.#lib.setFlags(this.#context, flags);
    const { promise, resolve, reject } = Promise.withResolvers<number>();
    this.#lib.run.async(this.#context, script, (error, status) => (error ? reject(error) : resolve(status)));
    return this.#answer(await promise);
  }

  /** What would come of the script in a file; nothing is changed. */
  check(path: string): NftResult {
    this.#lib.setDryRun(this.#context, true);
    try {
      return this.#answer(this.#lib.runFile(this.#context, path));
    } finally {
      this.#lib.setDryRun(this.#context, false);
      this.#forget();
    }
  }

  /**
   * The library believes what it has read of the kernel while the number of changes is the same: as it may be in another namespace,
   * and is after a check. It forgets all after a script that fails.
   */
  #forget(): void {
    this.run("nonsense", 0);
  }

  #answer(status: number): NftResult {
    const output = this.#lib.output(this.#context) ?? "";
    const problem = (this.#lib.error(this.#context) ?? "").trim();
    return { output, problem: status === 0 ? undefined : problem };
  }
}

/** The library does not tell its descriptor; a new one has the lowest number that is free. */
function createAtKnownNumber(lib: NftLibrary): [context: unknown, fd: number] {
  for (let tries = 0; tries < TRIES; tries++) {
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
