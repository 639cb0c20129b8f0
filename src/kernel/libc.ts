/**
 * Bindings to the C library through the koffi FFI. Each function throws `KernelError` where C returns -1. Constants are
 * those of 64-bit little-endian Linux; x86-64 and arm64 agree unless noted.
 */
import koffi from "koffi";
import { Semaphore } from "../base/async.ts";
import { KernelError } from "./error.ts";

const lib = koffi.load(null);

type Call<A extends unknown[]> = ((...args: A) => number) & {
  async(...args: [...A, (error: unknown, result: number) => void]): void;
};

// koffi 3 has no ssize_t; intptr_t has the same size.
const raw = {
  setns: lib.func("int setns(int fd, int type)") as Call<[number, number]>,
  unshare: lib.func("int unshare(int flags)") as Call<[number]>,
  mount: lib.func("int mount(str source, str target, str type, unsigned long flags, str data)") as Call<
    [string, string, string, number, string]
  >,
  umount2: lib.func("int umount2(str target, int flags)") as Call<[string, number]>,
  socket: lib.func("int socket(int domain, int type, int protocol)") as Call<[number, number, number]>,
  bind: lib.func("int bind(int fd, void *address, uint length)") as Call<[number, Buffer, number]>,
  connect: lib.func("int connect(int fd, void *address, uint length)") as Call<[number, Buffer, number]>,
  listen: lib.func("int listen(int fd, int backlog)") as Call<[number, number]>,
  shutdown: lib.func("int shutdown(int fd, int how)") as Call<[number, number]>,
  getsockname: lib.func("int getsockname(int fd, void *address, void *length)") as Call<[number, Buffer, Buffer]>,
  setsockopt: lib.func("int setsockopt(int fd, int level, int name, void *value, uint length)") as Call<
    [number, number, number, Buffer, number]
  >,
  getsockopt: lib.func("int getsockopt(int fd, int level, int name, void *value, void *length)") as Call<
    [number, number, number, Buffer, Buffer]
  >,
  dup3: lib.func("int dup3(int fd, int to, int flags)") as Call<[number, number, number]>,
  send: lib.func("intptr_t send(int fd, void *data, size_t length, int flags)") as Call<
    [number, Buffer, number, number]
  >,
  recv: lib.func("intptr_t recv(int fd, void *data, size_t length, int flags)") as Call<
    [number, Buffer, number, number]
  >,
  recvfrom: lib.func("intptr_t recvfrom(int fd, void *data, size_t length, int flags, void *from, void *size)") as Call<
    [number, Buffer, number, number, Buffer, Buffer]
  >,
  sendto: lib.func("intptr_t sendto(int fd, void *data, size_t length, int flags, void *to, uint size)") as Call<
    [number, Buffer, number, number, Buffer, number]
  >,
  sendmsg: lib.func("intptr_t sendmsg(int fd, void *message, int flags)") as Call<[number, Buffer, number]>,
  recvmsg: lib.func("intptr_t recvmsg(int fd, void *message, int flags)") as Call<[number, Buffer, number]>,
  memfd: lib.func("int memfd_create(str name, uint flags)") as Call<[string, number]>,
  ioctl: lib.func("int ioctl(int fd, unsigned long request, unsigned long argument)") as Call<[number, number, number]>,
  syscall: lib.func("long syscall(long number, long command, void *attributes, long length)") as Call<
    [number, number, Buffer, number]
  >,
  openat2: lib.func("long syscall(long number, long dir, str path, void *how, long length)") as Call<
    [number, number, string, Buffer, number]
  >,
  close: lib.func("int close(int fd)") as Call<[number]>,
  flock: lib.func("int flock(int fd, int operation)") as Call<[number, number]>,
  sigmask: lib.func("int pthread_sigmask(int how, void *set, void *old)") as Call<[number, Buffer, Buffer | null]>,
};

const EINTR = 4;

/** Retries a call on EINTR and throws on any other failure. */
function check(operation: string, call: () => number): number {
  for (;;) {
    const result = call();
    if (result >= 0) return result;
    const errno = koffi.errno();
    if (errno !== EINTR) throw new KernelError(errno, operation);
  }
}

/** A `sigset_t` that contains every signal. */
const allSignals = Buffer.alloc(128, 0xff);

/**
 * Blocks all signals during a call into a library that treats EINTR as a failure. Signals go to another thread or stay
 * pending.
 */
export function withoutSignals<T>(call: () => T): T {
  const SIG_SETMASK = 2;
  const before = Buffer.allocUnsafe(allSignals.length).fill(0);
  raw.sigmask(SIG_SETMASK, allSignals, before);
  try {
    return call();
  } finally {
    raw.sigmask(SIG_SETMASK, before, null);
  }
}

export const CLONE_NEWNET = 0x40000000;
export const CLONE_NEWNS = 0x00020000;
export const CLONE_NEWIPC = 0x08000000;
export const CLONE_NEWPID = 0x20000000;
export const CLONE_FS = 0x00000200;

export const AF_INET = 2;
export const AF_INET6 = 10;
export const AF_NETLINK = 16;
export const AF_BRIDGE = 7;
export const SOCK_STREAM = 1;
export const SOCK_DGRAM = 2;
export const SOCK_RAW = 3;
export const SOCK_NONBLOCK = 0x800;
export const SOCK_CLOEXEC = 0x80000;
export const SOL_SOCKET = 1;

export function setns(fd: number, type: number): void {
  check("setns", () => raw.setns(fd, type));
}

export function unshare(flags: number): void {
  check("unshare", () => raw.unshare(flags));
}

export function mount(source: string, target: string, type: string, flags: number, data: string): void {
  check(`mount ${source} on ${target}`, () => raw.mount(source, target, type, flags, data));
}

export function umount2(target: string, flags: number): void {
  check(`umount ${target}`, () => raw.umount2(target, flags));
}

export function pivotRoot(newRoot: string, putOld: string): void {
  const SYS_PIVOT_ROOT = process.arch === "arm64" ? 41 : 155;
  const call = lib.func("long syscall(long, str, str)") as Call<[number, string, string]>;
  check("pivot_root", () => call(SYS_PIVOT_ROOT, newRoot, putOld));
}

export const memcpy: (to: Buffer, from: unknown, length: number) => void = lib.func(
  "void memcpy(void *to, void *from, size_t length)",
);

/** Ends the process without waiting for its other threads. */
export const exitNow = (status: number): void => lib.func("void _exit(int status)")(status);

export function prctl(option: number, argument: number): void {
  const call = lib.func("int prctl(int, long, long, long, long)") as Call<[number, number, number, number, number]>;
  check("prctl", () => call(option, argument, 0, 0, 0));
}

/** Writes a file system's dirty pages to disk. It may block for minutes, so it is only for a subprocess. */
export function syncfs(fd: number): void {
  const call = lib.func("int syncfs(int fd)") as Call<[number]>;
  check("syncfs", () => call(fd));
}

const AT_FDCWD = -100;

/**
 * Creates a detached bind mount with open_tree(2). This and move_mount(2) use raw system calls, because glibc before
 * 2.36 has no wrappers.
 */
export function cloneMount(source: string): number {
  const SYS_OPEN_TREE = 428;
  const OPEN_TREE_CLONE = 1;
  const call = lib.func("long syscall(long, long, str, long)") as Call<[number, number, string, number]>;
  return check(`open_tree ${source}`, () => call(SYS_OPEN_TREE, AT_FDCWD, source, OPEN_TREE_CLONE));
}

export function attachMount(mount: number, target: string): void {
  const SYS_MOVE_MOUNT = 429;
  const MOVE_MOUNT_F_EMPTY_PATH = 4;
  const call = lib.func("long syscall(long, long, str, long, str, long)") as Call<
    [number, number, string, number, string, number]
  >;
  check(`move_mount ${target}`, () => call(SYS_MOVE_MOUNT, mount, "", AT_FDCWD, target, MOVE_MOUNT_F_EMPTY_PATH));
}

/**
 * Whether resolving a path, as far as it exists, crosses no mount point. Also false before Linux 5.6, which lacks
 * openat2(2).
 */
export function staysOnRootMount(path: string): boolean {
  const SYS_OPENAT2 = 437;
  const O_PATH = 0o10000000n;
  const O_CLOEXEC = 0o2000000n;
  const RESOLVE_NO_XDEV = 1n;
  const ENOENT = 2;
  const how = Buffer.from(new BigUint64Array([O_PATH | O_CLOEXEC, 0n, RESOLVE_NO_XDEV]).buffer);
  const fd = raw.openat2(SYS_OPENAT2, AT_FDCWD, path, how, how.length);
  if (fd < 0) return errno() === ENOENT;
  close(fd);
  return true;
}

/** Creates a socket, always with close-on-exec. */
export function socket(domain: number, type: number, protocol: number): number {
  return check("socket", () => raw.socket(domain, type | SOCK_CLOEXEC, protocol));
}

export function bind(fd: number, address: Buffer, operation = "bind"): void {
  check(operation, () => raw.bind(fd, address, address.length));
}

/** A struct sockaddr_nl that subscribes to these groups. The kernel assigns the port ID. */
export function sockaddrNl(groups: number): Buffer {
  const address = Buffer.alloc(12);
  address.writeUInt16LE(AF_NETLINK);
  address.writeUInt32LE(groups, 8);
  return address;
}

export function connect(fd: number, address: Buffer, operation = "connect"): void {
  check(operation, () => raw.connect(fd, address, address.length));
}

export function listen(fd: number, backlog: number, operation = "listen"): void {
  check(operation, () => raw.listen(fd, backlog));
}

/** Shuts down the receiving side. A listening socket stops listening but keeps its port. */
export function shutdown(fd: number): void {
  const SHUT_RD = 0;
  check("shutdown", () => raw.shutdown(fd, SHUT_RD));
}

/** The socket's own address as a sockaddr. */
export function getsockname(fd: number): Buffer {
  const address = Buffer.alloc(128);
  const length = Buffer.alloc(4);
  length.writeUInt32LE(address.length);
  check("getsockname", () => raw.getsockname(fd, address, length));
  return address.subarray(0, length.readUInt32LE());
}

export function setsockopt(fd: number, level: number, name: number, value: number): void {
  const bytes = Buffer.alloc(4);
  bytes.writeInt32LE(value);
  check("setsockopt", () => raw.setsockopt(fd, level, name, bytes, 4));
}

export function setsockoptBytes(fd: number, level: number, name: number, value: Buffer): void {
  check("setsockopt", () => raw.setsockopt(fd, level, name, value, value.length));
}

/** Sets SO_RCVTIMEO or SO_SNDTIMEO. A call that times out fails with EAGAIN. */
export function setTimeoutOption(fd: number, level: number, name: number, seconds: number): void {
  const timeval = Buffer.alloc(16);
  timeval.writeBigInt64LE(BigInt(seconds));
  check("setsockopt", () => raw.setsockopt(fd, level, name, timeval, timeval.length));
}

export function send(fd: number, data: Buffer): void {
  check("send", () => raw.send(fd, data, data.length, 0));
}

export function sendto(fd: number, data: Buffer, address: Buffer): void {
  check("sendto", () => raw.sendto(fd, data, data.length, 0, address, address.length));
}

/** `message` is a struct msghdr. */
export const sendmsg = (fd: number, message: Buffer, flags: number): number =>
  check("sendmsg", () => raw.sendmsg(fd, message, flags));

export const recvmsg = (fd: number, message: Buffer, flags: number): number =>
  check("recvmsg", () => raw.recvmsg(fd, message, flags));

/** The new socket is non-blocking and close-on-exec. */
export const accept = (fd: number): number =>
  check("accept", () => rawStream.accept4(fd, Buffer.alloc(1), Buffer.alloc(4), SOCK_NONBLOCK | SOCK_CLOEXEC));

/** koffi allows at most 256 concurrent asynchronous calls. */
const pooled = new Semaphore(() => 64);

/** Like `send`, on a pool thread, for requests that block in the kernel. */
export async function sendAsync(fd: number, data: Buffer): Promise<void> {
  await onPool("send", [fd, data, data.length, 0]);
}

/** Like `recv`, on a pool thread, for responses that the kernel generates only as they are read. */
export const recvAsync = (fd: number, buffer: Buffer, flags = 0): Promise<number> =>
  onPool("recv", [fd, buffer, buffer.length, flags]);

const onPool = (call: "send" | "recv", args: [number, Buffer, number, number]): Promise<number> =>
  pooled.run(
    () =>
      new Promise((resolve, reject) => {
        raw[call].async(...args, (error, result) => {
          // errno is local to the pool thread and is lost here. Netlink reports errors in its response anyway.
          if (error) reject(error);
          else if (result < 0) reject(new KernelError("EIO", call));
          else resolve(result);
        });
      }),
  );

/** Receives one datagram into `buffer` and returns its length. With MSG_TRUNC that is the untruncated length. */
export function recv(fd: number, buffer: Buffer, flags = 0): number {
  return check("recv", () => raw.recv(fd, buffer, buffer.length, flags));
}

/** Like `recv`, and writes the sender's sockaddr into `from`. */
export function recvfrom(fd: number, buffer: Buffer, from: Buffer): number {
  const size = Buffer.alloc(4);
  size.writeUInt32LE(from.length);
  return check("recvfrom", () => raw.recvfrom(fd, buffer, buffer.length, 0, from, size));
}

/** Hot-path calls that return -1 instead of throwing, since EAGAIN is routine for them. Check `errno()` afterwards. */
export const rawStream = {
  accept4: lib.func("int accept4(int fd, void *address, void *length, int flags)") as Call<
    [number, Buffer, Buffer, number]
  >,
  getpeername: lib.func("int getpeername(int fd, void *address, void *length)") as Call<[number, Buffer, Buffer]>,
  connect: raw.connect,
  send: raw.send,
  recv: raw.recv,
  shutdown: raw.shutdown,
  getsockopt: raw.getsockopt,
  setsockopt: raw.setsockopt,
  epollWait: lib.func("int epoll_wait(int fd, void *events, int most, int timeout)") as Call<
    [number, Buffer, number, number]
  >,
} as const;

/** The errno of this thread's last call. */
export const errno = (): number => koffi.errno();

export function epollCreate(): number {
  const EPOLL_CLOEXEC = 0x80000;
  const create = lib.func("int epoll_create1(int flags)") as Call<[number]>;
  return check("epoll_create1", () => create(EPOLL_CLOEXEC));
}

const epollCtl = lib.func("int epoll_ctl(int epoll, int operation, int fd, void *event)") as Call<
  [number, number, number, Buffer]
>;

export function epollChange(epoll: number, operation: number, fd: number, event: Buffer): void {
  check("epoll_ctl", () => epollCtl(epoll, operation, fd, event));
}

/** Reads the kernel's log ring buffer. Returns "" without permission. */
export function kernelLog(): string {
  const SYSLOG_ACTION_READ_ALL = 3;
  const SYSLOG_ACTION_SIZE_BUFFER = 10;
  const klogctl = lib.func("int klogctl(int type, void *buffer, int length)") as Call<[number, Buffer, number]>;
  const size = klogctl(SYSLOG_ACTION_SIZE_BUFFER, Buffer.alloc(1), 0);
  const buffer = Buffer.alloc(Math.max(0, size));
  return buffer.toString("utf8", 0, Math.max(0, klogctl(SYSLOG_ACTION_READ_ALL, buffer, buffer.length)));
}

/** Creates an eventfd(2): writing 8 bytes adds to its counter and wakes pollers, and reading 8 bytes resets it. */
export function eventfd(): number {
  const EFD_CLOEXEC_NONBLOCK = 0x80800;
  const make = lib.func("int eventfd(uint initial, int flags)") as Call<[number, number]>;
  return check("eventfd", () => make(0, EFD_CLOEXEC_NONBLOCK));
}

/** Duplicates a descriptor, with close-on-exec. */
export function duplicate(fd: number): number {
  const F_DUPFD_CLOEXEC = 1030;
  const fcntl = lib.func("int fcntl(int fd, int command, int argument)") as Call<[number, number, number]>;
  return check("dup", () => fcntl(fd, F_DUPFD_CLOEXEC, 0));
}

/** Atomically makes `to` a duplicate of `fd`, with close-on-exec. The number is never free in between. */
export function duplicateTo(fd: number, to: number): void {
  check("dup3", () => raw.dup3(fd, to, SOCK_CLOEXEC));
}

export function getsockoptBytes(fd: number, level: number, name: number, bytes: number, request?: Buffer): Buffer {
  const value = Buffer.alloc(bytes);
  const length = Buffer.alloc(4);
  request?.copy(value);
  length.writeUInt32LE(value.length);
  check("getsockopt", () => raw.getsockopt(fd, level, name, value, length));
  return value;
}

export const getsockopt = (fd: number, level: number, name: number): number =>
  getsockoptBytes(fd, level, name, 4).readInt32LE();

/** The address of a buffer, for structures that point to it. The buffer does not move afterwards. */
export const pointerTo = (buffer: Buffer): bigint => koffi.address(buffer);

/** Calls bpf(2), which has no libc wrapper and whose number differs between architectures. */
export function bpf(command: number, attributes: Buffer, operation: string): number {
  const SYS_BPF = process.arch === "arm64" ? 280 : 321;
  return check(operation, () => raw.syscall(SYS_BPF, command, attributes, attributes.length));
}

export function ioctl(fd: number, request: number, argument: number): number {
  return check("ioctl", () => raw.ioctl(fd, request, argument));
}

/** Takes an exclusive flock(2) without blocking. Returns false if it is already held. */
export function flock(fd: number): boolean {
  const LOCK_EX_NB = 2 | 4;
  const EWOULDBLOCK = 11;
  if (raw.flock(fd, LOCK_EX_NB) === 0) return true;
  const errno = koffi.errno();
  if (errno === EWOULDBLOCK) return false;
  throw new KernelError(errno, "flock");
}

/** Creates an anonymous in-memory file. */
export function memfd(name: string): number {
  const MFD_CLOEXEC = 1;
  return check("memfd_create", () => raw.memfd(name, MFD_CLOEXEC));
}

export function close(fd: number): void {
  // Never retried: Linux closes the descriptor even on EINTR.
  raw.close(fd);
}

/** Drops the pages of an unmodified file mapping. They are read from the file again on demand. */
export function madviseDontNeed(start: number, length: number): void {
  const MADV_DONTNEED = 4;
  const madvise = lib.func("int madvise(uintptr_t start, size_t length, int advice)") as Call<[number, number, number]>;
  check("madvise", () => madvise(start, length, MADV_DONTNEED));
}

/** Returns malloc's free memory to the kernel. glibc only. */
export function mallocTrim(): void {
  (lib.func("int malloc_trim(size_t pad)") as Call<[number]>)(0);
}
