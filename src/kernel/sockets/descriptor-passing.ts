/**
 * Passes file descriptors between processes over a Unix stream socket (SCM_RIGHTS), which Node supports only between
 * parent and child. No call blocks, so the sender must announce on another connection what there is to receive.
 */
import { KernelError } from "../error.ts";
import * as libc from "../libc.ts";
import { AF_UNIX, sockaddrUn } from "./unixgram.ts";

const SCM_RIGHTS = 1;
/** The kernel's SCM_MAX_FD. */
const MAX_PER_MESSAGE = 253;
const MSG_NOSIGNAL = 0x4000;
const MSG_CMSG_CLOEXEC = 0x40000000;

/** One buffer holds a struct msghdr, its iovec, its single data byte and a struct cmsghdr with the descriptors. */
const IOVEC = 56;
const DATA = 72;
const CMSG = 80;
const FDS = 96;
const CONTROL_LENGTH = 40;

function message(count: number): Buffer {
  const bytes = Buffer.alloc(FDS + 4 * (MAX_PER_MESSAGE + 1));
  const address = libc.pointerTo(bytes);
  const length = BigInt(FDS - CMSG + 4 * count);
  bytes.writeBigUInt64LE(address + BigInt(IOVEC), 16);
  bytes.writeBigUInt64LE(1n, 24);
  bytes.writeBigUInt64LE(address + BigInt(CMSG), 32);
  bytes.writeBigUInt64LE(length, CONTROL_LENGTH);
  bytes.writeBigUInt64LE(address + BigInt(DATA), IOVEC);
  bytes.writeBigUInt64LE(1n, IOVEC + 8);
  bytes.writeBigUInt64LE(length, CMSG);
  bytes.writeInt32LE(libc.SOL_SOCKET, CMSG + 8);
  bytes.writeInt32LE(SCM_RIGHTS, CMSG + 12);
  return bytes;
}

export class DescriptorChannel implements Disposable {
  #fd: number;

  constructor(fd: number) {
    this.#fd = fd;
  }

  /** The caller still owns the descriptors. Throws EAGAIN if the peer has stopped receiving. */
  send(fds: readonly number[]): void {
    for (let first = 0; first < fds.length; first += MAX_PER_MESSAGE) {
      const part = fds.slice(first, first + MAX_PER_MESSAGE);
      const bytes = message(part.length);
      for (const [index, fd] of part.entries()) bytes.writeInt32LE(fd, FDS + 4 * index);
      libc.sendmsg(this.#fd, bytes, MSG_NOSIGNAL);
    }
  }

  /** Returns the descriptors of one `send`, or throws and leaves none open. */
  receive(count: number): number[] {
    const fds: number[] = [];
    try {
      while (fds.length < count) {
        const expected = Math.min(count - fds.length, MAX_PER_MESSAGE);
        const bytes = message(expected);
        const hasAny = libc.recvmsg(this.#fd, bytes, MSG_CMSG_CLOEXEC) > 0 && bytes.readUInt32LE(CONTROL_LENGTH) > 0;
        const received = hasAny ? (bytes.readUInt32LE(CMSG) - (FDS - CMSG)) / 4 : 0;
        for (let index = 0; index < received; index++) fds.push(bytes.readInt32LE(FDS + 4 * index));
        if (received < expected) throw new KernelError("EBADMSG", "recvmsg", `${fds.length} of ${count} descriptors`);
      }
      return fds;
    } catch (error) {
      for (const fd of fds) libc.close(fd);
      throw error;
    }
  }

  [Symbol.dispose](): void {
    if (this.#fd >= 0) libc.close(this.#fd);
    this.#fd = -1;
  }
}

function unixSocket(setUp: (fd: number) => void): number {
  const fd = libc.socket(AF_UNIX, libc.SOCK_STREAM | libc.SOCK_NONBLOCK, 0);
  try {
    setUp(fd);
    return fd;
  } catch (error) {
    libc.close(fd);
    throw error;
  }
}

export const connectDescriptorChannel = (path: string): DescriptorChannel =>
  new DescriptorChannel(unixSocket((fd) => libc.connect(fd, sockaddrUn(path), `connect ${path}`)));

export interface DescriptorListener extends Disposable {
  /** Throws EAGAIN unless the peer has connected. */
  accept(): DescriptorChannel;
}

/** Listens on a unix socket at `path`. The caller removes the socket file. */
export function listenForDescriptorChannel(path: string): DescriptorListener {
  const fd = unixSocket((own) => {
    libc.bind(own, sockaddrUn(path), `bind ${path}`);
    libc.listen(own, 1);
  });
  return { accept: () => new DescriptorChannel(libc.accept(fd)), [Symbol.dispose]: () => libc.close(fd) };
}
