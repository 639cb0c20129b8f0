/** As much of BPF's instruction set (RFC 9669) as programs without loops need that leave early or run to their end. Pure. */

/** 0: what a call or the program gives; 1 to 5: arguments, lost in a call; 6 to 9: kept; 10: the top of the stack. */
type Register = 0 | 1 | 2 | 3 | 4 | 5 | 6 | 7 | 8 | 9 | 10;
export const STACK = 10;

interface Instruction {
  readonly code: number;
  readonly to?: Register;
  readonly from?: Register;
  /** "end": a jump to the program's last part. */
  readonly offset?: number | "end";
  readonly value?: number;
}

export type Code = Instruction | readonly Code[];

/** The kernel's functions, by their numbers. */
const helpers = { mapLookup: 1, random: 7, netnsCookie: 122 } as const;
/** In place of a register: the number is a map's descriptor. */
const MAP_DESCRIPTOR = 1;

/** Loads and stores are of 32 bits where their names do not say more. */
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

/** A program that gives `result` wherever it ends. */
export function assemble(body: Code, result: number): Buffer {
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
