/**
 * BPF: hash maps, and programs that a cgroup's sockets pass at `connect()`. Nothing is pinned: map, program and its place go
 * with their descriptors, and so with this process.
 */
import { closeSync, openSync } from "node:fs";
import { errnoOf } from "../../base/errors.ts";
import { KernelError } from "../error.ts";
import * as libc from "../libc.ts";

const [MAP_CREATE, MAP_UPDATE_ELEM, MAP_DELETE_ELEM, PROG_LOAD, LINK_CREATE] = [0, 2, 3, 5, 28];
const MAP_TYPE_HASH = 1;
const F_NO_PREALLOC = 1;
const PROG_TYPE_CGROUP_SOCK_ADDR = 18;
const attachTypes = { 4: 10, 6: 11 } as const;
const INSTRUCTION_BYTES = 8;
const NAME_BYTES = 15;
const LOG_BYTES = 64 * 1024;

/** `union bpf_attr`, as far as it is used here. A buffer among the fields stands for its address. */
function call(command: number, operation: string, fields: Record<number, number | string | Buffer>): number {
  const attributes = Buffer.alloc(80);
  for (const [offset, value] of Object.entries(fields)) {
    if (typeof value === "number") attributes.writeUInt32LE(value, Number(offset));
    else if (typeof value === "string") attributes.write(value, Number(offset), NAME_BYTES);
    else attributes.writeBigUInt64LE(libc.addressOf(value), Number(offset));
  }
  return libc.bpf(command, attributes, operation);
}

export interface BpfMapOptions {
  /** As `bpftool` shows it: 15 letters, digits and `_` at most. */
  readonly name: string;
  readonly keyBytes: number;
  readonly valueBytes: number;
  /** Each takes 16 bytes from the start, and its own size when it is there. */
  readonly entries: number;
}

export class BpfMap implements Disposable {
  readonly fd: number;
  readonly #name: string;
  readonly #key: Buffer;
  readonly #value: Buffer;

  constructor({ name, keyBytes, valueBytes, entries }: BpfMapOptions) {
    this.#name = name;
    this.#key = Buffer.alloc(keyBytes);
    this.#value = Buffer.alloc(valueBytes);
    const fields = { 0: MAP_TYPE_HASH, 4: keyBytes, 8: valueBytes, 12: entries, 16: F_NO_PREALLOC, 28: name };
    this.fd = call(MAP_CREATE, `create the map ${name}`, fields);
  }

  /** A program sees the old value or the new one, whole. What is shorter than the map's is filled with zeros. E2BIG: it is full. */
  set(key: Buffer, value: Buffer): void {
    key.copy(this.#key.fill(0));
    value.copy(this.#value.fill(0));
    call(MAP_UPDATE_ELEM, `write to the map ${this.#name}`, { 0: this.fd, 8: this.#key, 16: this.#value });
  }

  /** Nothing there is no error. */
  delete(key: Buffer): void {
    key.copy(this.#key.fill(0));
    try {
      call(MAP_DELETE_ELEM, `delete from the map ${this.#name}`, { 0: this.fd, 8: this.#key });
    } catch (error) {
      if (errnoOf(error) !== "ENOENT") throw error;
    }
  }

  [Symbol.dispose](): void {
    libc.close(this.fd);
  }
}

export interface ConnectProgram {
  readonly name: string;
  /** Of the sockets that pass it. */
  readonly family: 4 | 6;
  /** From `bpf-code.ts`. */
  readonly code: Buffer;
}

/** For all sockets of the cgroup in this directory and below, beside whatever programs others have there. */
export function attachAtConnect(cgroup: string, program: ConnectProgram): Disposable {
  using held = new DisposableStack();
  const directory = held.adopt(openSync(cgroup, "r"), closeSync);
  const loaded = held.adopt(load(program), libc.close);
  const fields = { 0: loaded, 4: directory, 8: attachTypes[program.family] };
  const link = call(LINK_CREATE, `attach ${program.name} to ${cgroup}`, fields);
  return { [Symbol.dispose]: () => libc.close(link) };
}

function load({ name, family, code }: ConnectProgram): number {
  const operation = `load the program ${name}`;
  // No function that it calls asks for a licence.
  const [license, log] = [Buffer.alloc(1), Buffer.alloc(LOG_BYTES)];
  try {
    return call(PROG_LOAD, operation, {
      ...{ 0: PROG_TYPE_CGROUP_SOCK_ADDR, 4: code.length / INSTRUCTION_BYTES, 8: code, 16: license },
      ...{ 24: 1, 28: LOG_BYTES, 32: log, 48: name, 68: attachTypes[family] },
    });
  } catch (error) {
    // The verifier's last line counts what it looked at; the one before says what it refuses.
    const reason = log.toString("utf8", 0, log.indexOf(0)).trimEnd().split("\n").at(-2);
    throw error instanceof KernelError && reason ? new KernelError(error.code, operation, reason) : error;
  }
}
