/**
 * Symbol interposition, as with LD_PRELOAD, for a function that is written in TypeScript. The dynamic linker takes
 * symbols only from shared objects, so this builds one in memory. It has no code, only one absolute symbol.
 */
import { writeSync } from "node:fs";
import koffi from "koffi";
import * as libc from "./libc.ts";

export type SharedLibrary = ReturnType<typeof koffi.load>;

const ET_DYN = 3;
const EV_CURRENT = 1;
const EM_X86_64 = 62;
const EM_AARCH64 = 183;
const PT_LOAD = 1;
const PT_DYNAMIC = 2;
const PT_GNU_STACK = 0x6474e551;
const PF_READ_WRITE = 6;
const DT_NULL = 0;
const DT_HASH = 4;
const DT_STRTAB = 5;
const DT_SYMTAB = 6;
const DT_STRSZ = 10;
const DT_SYMENT = 11;
const GLOBAL_FUNCTION = 0x12;
const SHN_ABS = 0xfff1;
const HEADER_SIZE = 64;
const SEGMENT_SIZE = 56;
const DYNAMIC_SIZE = 16;
const SYMBOL_SIZE = 24;
const MAX_PAGE_SIZE = 0x10000;

const u16 = (...values: number[]) => Buffer.from(Uint16Array.from(values).buffer);
const u32 = (...values: number[]) => Buffer.from(Uint32Array.from(values).buffer);
const u64 = (...values: (number | bigint)[]) => Buffer.from(BigUint64Array.from(values.map(BigInt)).buffer);

/** Builds a 64-bit little-endian ELF file (see elf(5)) that defines the symbol `name` at `address`. */
function sharedObject(name: string, address: bigint): Buffer {
  const symbols = Buffer.concat([Buffer.alloc(SYMBOL_SIZE), u32(1), u16(GLOBAL_FUNCTION, SHN_ABS), u64(address, 0)]);
  // The symbol hash table has one bucket, which points to symbol 1. Symbol 0 is the mandatory null symbol.
  const hash = u32(1, 2, 1, 0, 0);
  const strings = Buffer.from(`\0${name}\0`);
  const dynamicAt = HEADER_SIZE + 3 * SEGMENT_SIZE;
  const symbolsAt = dynamicAt + 6 * DYNAMIC_SIZE;
  const hashAt = symbolsAt + symbols.length;
  const stringsAt = hashAt + hash.length;
  const header = Buffer.concat([
    Buffer.from("\x7fELF\x02\x01\x01".padEnd(16, "\0")),
    u16(ET_DYN, process.arch === "arm64" ? EM_AARCH64 : EM_X86_64),
    u32(EV_CURRENT),
    u64(0, HEADER_SIZE, 0),
    u32(0),
    u16(HEADER_SIZE, SEGMENT_SIZE, 3, 0, 0, 0),
  ]);
  const segment = (type: number, start: number, end: number, alignment: number) =>
    Buffer.concat([u32(type, PF_READ_WRITE), u64(start, start, start, end - start, end - start, alignment)]);
  return Buffer.concat([
    header,
    segment(PT_LOAD, 0, stringsAt + strings.length, MAX_PAGE_SIZE),
    segment(PT_DYNAMIC, dynamicAt, symbolsAt, 8),
    // Without this segment, the linker would make the stacks executable.
    segment(PT_GNU_STACK, 0, 0, 16),
    u64(DT_SYMTAB, symbolsAt, DT_SYMENT, SYMBOL_SIZE, DT_HASH, hashAt),
    u64(DT_STRTAB, stringsAt, DT_STRSZ, strings.length, DT_NULL, 0),
    symbols,
    hash,
    strings,
  ]);
}

/**
 * Libraries that are loaded from now on call `address` for the function `name`. Keep a reference to the result, or
 * koffi unloads the object. The descriptor stays open, because the linker identifies the object by its path.
 */
export function interpose(name: string, address: bigint): SharedLibrary {
  const fd = libc.memfd(name);
  writeSync(fd, sharedObject(name, address));
  return koffi.load(`/proc/self/fd/${fd}`, { global: true });
}
