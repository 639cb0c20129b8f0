/**
 * A small eBPF assembler (RFC 9669) for loop-free programs whose only jumps go to the exit. libbpf would need a C
 * compiler for the build, and a library on every host.
 */

/** r0: return value; r1 to r5: arguments, clobbered by calls; r6 to r9: callee-saved; r10: frame pointer. */
type Register = 0 | 1 | 2 | 3 | 4 | 5 | 6 | 7 | 8 | 9 | 10;
export const STACK = 10;

interface Instruction {
  readonly code: number;
  readonly to?: Register;
  readonly from?: Register;
  /** "end" jumps to the program's epilogue. */
  readonly offset?: number | "end";
  readonly value?: number;
}

export type Code = Instruction | readonly Code[];

/** The IDs of BPF helper functions. */
const helpers = { mapLookup: 1, random: 7, netnsCookie: 122 } as const;
/** BPF_PSEUDO_MAP_FD: in the source register field, it marks the immediate as a map's descriptor. */
const MAP_DESCRIPTOR = 1;

/** Loads and stores are 32 bits wide unless their name gives a width. */
export const op = {
  copy: (to: Register, from: Register): Code => ({ code: 0xbf, to, from }),
  set: (to: Register, value: number): Code => ({ code: 0xb7, to, value }),
  add: (to: Register, value: number): Code => ({ code: 0x07, to, value }),
  remainder: (to: Register, by: Register): Code => ({ code: 0x9c, to, from: by }),
  load: (to: Register, from: Register, offset: number): Code => ({ code: 0x61, to, from, offset }),
  store: (to: Register, offset: number, from: Register): Code => ({ code: 0x63, to, from, offset }),
  store64: (to: Register, offset: number, from: Register): Code => ({ code: 0x7b, to, from, offset }),
  storeValue: (to: Register, offset: number, value: number): Code => ({ code: 0x62, to, offset, value }),
  map: (to: Register, fd: number): Code => [{ code: 0x18, to, from: MAP_DESCRIPTOR, value: fd }, { code: 0 }],
  call: (helper: keyof typeof helpers): Code => ({ code: 0x85, value: helpers[helper] }),
  endIf: (register: Register, value: number): Code => ({ code: 0x15, to: register, offset: "end", value }),
  endUnless: (register: Register, value: number): Code => ({ code: 0x55, to: register, offset: "end", value }),
};

const flat = (code: Code): Instruction[] => ("code" in code ? [code] : code.flatMap(flat));

/** Assembles a program that returns `result` on every path. */
export function assembleProgram(body: Code, result: number): Buffer {
  const end = flat(body).length;
  const all = flat([body, op.set(0, result), { code: 0x95 }]);
  return Buffer.concat(
    all.map(({ code, to = 0, from = 0, offset = 0, value = 0 }, index) => {
      const bytes = Buffer.from([code, to | (from << 4), 0, 0, 0, 0, 0, 0]);
      bytes.writeInt16LE(offset === "end" ? end - index - 1 : offset, 2);
      bytes.writeInt32LE(value | 0, 4);
      return bytes;
    }),
  );
}
