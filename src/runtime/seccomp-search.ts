/**
 * A seccomp program that decides the same by a binary search. libseccomp compares a system call's number with each of a profile's
 * in turn, and the kernel runs a new program once for every number, to remember the answers: 6 ms of each start and each exec.
 *
 * Nothing is known of profiles here. Comparisons with constants lead all values between two constants to the same instruction; the
 * search leads them there, too, with the same value at hand. What comes after, such as tests of arguments, stays as it is. Pure.
 */

/** struct sock_filter. `yes` and `no` count instructions that are skipped. */
interface Instruction {
  readonly code: number;
  readonly yes: number;
  readonly no: number;
  readonly k: number;
}

/** Of the search: an instruction, or the place in the given program at which it goes on. */
type Step = Instruction | number;

/** The values from `from` to the next span's come to the instruction at `stop`. */
interface Span {
  readonly from: number;
  readonly stop: number;
}

export const INSTRUCTION_BYTES = 8;
const [LOAD, JUMP, RETURN, IF_EQUAL, IF_ABOVE, IF_AT_LEAST] = [0x20, 0x05, 0x06, 0x15, 0x25, 0x35];
/** The bits of a code that all jumps, and all returns, have in common. */
const CLASS = 0x07;
const MOST_SKIPPED = 0xff;
const VALUES = 2 ** 32;
/** In struct seccomp_data, in the order in which programs ask: the architecture, the system call's number. */
const searchedWords = [4, 0];

/** The given one where the search would be no shorter. @throws RangeError where a jump leads out of the program. */
export function withSearch(bytes: Buffer): Buffer {
  const program = decode(bytes);
  const search = stepsAt(program, 0, searchedWords);
  const kept = reachable(program, search);
  if (search.length + kept.length >= program.length) return bytes;
  const places = new Map(kept.map((at, index) => [at, search.length + index]));
  const skip = (from: number, to: number): number => (places.get(to) ?? outside()) - from - 1;
  const head = search.map((step, index) => (typeof step === "number" ? jump(skip(index, step)) : step));
  // Nothing comes between these, so no jump grows.
  const rest = kept.map((at, index) => {
    const one = program[at] ?? outside();
    if ((one.code & CLASS) !== JUMP) return one;
    const [yes = 0, no = 0] = following(one, at).map((to) => skip(search.length + index, to));
    return one.code === JUMP ? jump(yes) : { ...one, yes, no };
  });
  return encode([...head, ...rest]);
}

function stepsAt(program: readonly Instruction[], at: number, [field, ...later]: readonly number[]): Step[] {
  const first = program[at] ?? outside();
  if (first.code === RETURN) return [first];
  if (first.code !== LOAD || first.k !== field) return [at];
  const among = (spans: readonly Span[]): Step[] => {
    const half = spans.length >> 1;
    const { from, stop } = spans[half] ?? outside();
    if (half === 0) return stepsAt(program, stop, later);
    const below = among(spans.slice(0, half));
    const test =
      below.length <= MOST_SKIPPED
        ? [{ code: IF_AT_LEAST, yes: below.length, no: 0, k: from }]
        : [{ code: IF_AT_LEAST, yes: 0, no: 1, k: from }, jump(below.length)];
    return [...test, ...below, ...among(spans.slice(half))];
  };
  return [first, ...among(spansAt(program, at + 1))];
}

/** All values, in order; neighbours that end alike are one span. */
function spansAt(program: readonly Instruction[], start: number): Span[] {
  const spans: Span[] = [];
  let last: Instruction | undefined;
  for (let from = 0; from < VALUES; ) {
    const { stop, until } = follow(program, start, from);
    const end = program[stop] ?? outside();
    const isAlike = end === last || (end.code === RETURN && last?.code === RETURN && end.k === last.k);
    if (!isAlike) spans.push({ from, stop });
    last = end;
    from = until;
  }
  return spans;
}

/** Where comparisons lead a value, and the next value that may take another way. */
function follow(program: readonly Instruction[], start: number, value: number): { stop: number; until: number } {
  let until = VALUES;
  for (let at = start; ; at++) {
    const { code, yes, no, k } = program[at] ?? outside();
    if (code === JUMP) {
      at += k;
      continue;
    }
    if (code === IF_EQUAL) at += value === k ? yes : no;
    else if (code === IF_ABOVE) at += value > k ? yes : no;
    else if (code === IF_AT_LEAST) at += value >= k ? yes : no;
    else return { stop: at, until };
    if (k >= value) until = Math.min(until, k === value ? k + 1 : k);
  }
}

/** The places that the search still leads to, in order. */
function reachable(program: readonly Instruction[], search: readonly Step[]): number[] {
  const found = new Set(search.filter((step) => typeof step === "number"));
  for (const at of found) for (const to of following(program[at] ?? outside(), at)) found.add(to);
  return [...found].sort((a, b) => a - b);
}

function following({ code, yes, no, k }: Instruction, at: number): number[] {
  if (code === JUMP) return [at + 1 + k];
  if ((code & CLASS) === JUMP) return [at + 1 + yes, at + 1 + no];
  return (code & CLASS) === RETURN ? [] : [at + 1];
}

const jump = (k: number): Instruction => ({ code: JUMP, yes: 0, no: 0, k });

function outside(): never {
  throw new RangeError("a jump leads out of the seccomp program");
}

function decode(bytes: Buffer): Instruction[] {
  return Array.from({ length: bytes.length / INSTRUCTION_BYTES }, (_, index) => {
    const one = bytes.subarray(index * INSTRUCTION_BYTES);
    return { code: one.readUInt16LE(0), yes: one.readUInt8(2), no: one.readUInt8(3), k: one.readUInt32LE(4) };
  });
}

function encode(program: readonly Instruction[]): Buffer {
  const bytes = Buffer.alloc(program.length * INSTRUCTION_BYTES);
  let at = 0;
  for (const { code, yes, no, k } of program) {
    at = bytes.writeUInt16LE(code, at);
    at = bytes.writeUInt8(yes, at);
    at = bytes.writeUInt8(no, at);
    at = bytes.writeUInt32LE(k, at);
  }
  return bytes;
}
