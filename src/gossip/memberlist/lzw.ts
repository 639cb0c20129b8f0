/**
 * LZW as memberlist uses it: least significant bit first, literals of 8 bits, codes of 9 to 12 bits.
 */
const CLEAR = 256;
const END = 257;
const FIRST_WIDTH = 9;
const MAX_WIDTH = 12;
const TABLE_SIZE = 1 << MAX_WIDTH;
/** The index at which the encoder clears its table. */
const LAST_CODE = TABLE_SIZE - 1;
const NONE = -1;

// The tables are allocated once and reused, which is safe because both functions are synchronous. The decoder only
// reads codes that it defined since the last clear, and the encoder resets its own table.
const prefix = new Int16Array(TABLE_SIZE);
const suffix = new Uint8Array(TABLE_SIZE);
const lengths = new Uint16Array(TABLE_SIZE).fill(1, 0, 256);
for (let i = 0; i < 256; i++) suffix[i] = i;

const HASH_BITS = 14;
const HASH_SIZE = 1 << HASH_BITS;
/** Open addressing from (prefix << 8 | byte) to the code of that string; at most 3838 of 16384 slots are taken. */
const keys = new Int32Array(HASH_SIZE);
const codes = new Uint16Array(HASH_SIZE);

/** Expands `input`; throws RangeError on a bad code, a missing end or more than `limit` bytes of output. */
export function lzwDecode(input: Uint8Array, limit: number): Buffer {
  let out = Buffer.allocUnsafe(Math.min(limit, Math.max(64, input.length * 4)));
  let size = 0;
  let width = FIRST_WIDTH;
  let hi = END;
  let overflow = 1 << FIRST_WIDTH;
  let last = NONE;
  let bits = 0;
  let bitCount = 0;
  let at = 0;

  /** Writes the string of `code` so that it ends at `stop`; returns its first byte. */
  const expand = (code: number, stop: number): number => {
    let c = code;
    for (let i = stop; ;) {
      out[--i] = suffix[c] ?? 0;
      if (c < 256) return c;
      c = prefix[c] ?? 0;
    }
  };
  const grow = (extra: number) => {
    if (size + extra > limit) throw new RangeError("lzw: too large");
    if (size + extra <= out.length) return;
    const bigger = Buffer.allocUnsafe(Math.min(limit, Math.max(out.length * 2, size + extra)));
    out.copy(bigger, 0, 0, size);
    out = bigger;
  };

  for (;;) {
    while (bitCount < width) {
      if (at >= input.length) throw new RangeError("lzw: truncated");
      bits |= (input[at++] ?? 0) << bitCount;
      bitCount += 8;
    }
    const code = bits & ((1 << width) - 1);
    bits >>>= width;
    bitCount -= width;
    if (code === END) return out.subarray(0, size);
    if (code === CLEAR) {
      width = FIRST_WIDTH;
      hi = END;
      overflow = 1 << FIRST_WIDTH;
      last = NONE;
      continue;
    }
    if (code > hi) throw new RangeError("lzw: bad code");
    let first: number;
    if (code === hi && last !== NONE) {
      // The KwKwK case: a code used before it is defined stands for the previous string plus its first byte.
      const length = (lengths[last] ?? 0) + 1;
      grow(length);
      first = expand(last, size + length - 1);
      out[size + length - 1] = first;
      size += length;
    } else {
      const length = lengths[code] ?? 0;
      grow(length);
      first = expand(code, size + length);
      size += length;
    }
    if (last !== NONE) {
      prefix[hi] = last;
      suffix[hi] = first;
      lengths[hi] = (lengths[last] ?? 0) + 1;
    }
    last = code;
    if (++hi >= overflow) {
      if (width === MAX_WIDTH) {
        last = NONE;
        hi--;
      } else {
        width++;
        overflow <<= 1;
      }
    }
  }
}

/** Compresses `input`. The result may be larger. */
export function lzwEncode(input: Uint8Array): Buffer {
  let out = Buffer.allocUnsafe(Math.max(16, input.length));
  let size = 0;
  let bits = 0;
  let bitCount = 0;
  let width = FIRST_WIDTH;
  let hi = END;
  let overflow = 1 << FIRST_WIDTH;
  keys.fill(NONE);

  const byte = (value: number) => {
    if (size === out.length) out = Buffer.concat([out, Buffer.allocUnsafe(out.length)]);
    out[size++] = value;
  };
  const write = (code: number) => {
    bits |= code << bitCount;
    bitCount += width;
    while (bitCount >= 8) {
      byte(bits & 0xff);
      bits >>>= 8;
      bitCount -= 8;
    }
  };
  /** Counts the code that the decoder will define next; false after a clear. */
  const advance = (): boolean => {
    if (++hi === overflow) {
      width++;
      overflow <<= 1;
    }
    if (hi !== LAST_CODE) return true;
    write(CLEAR);
    width = FIRST_WIDTH;
    hi = END;
    overflow = 1 << FIRST_WIDTH;
    keys.fill(NONE);
    return false;
  };

  write(CLEAR);
  let current = NONE;
  for (const literal of input) {
    if (current === NONE) {
      current = literal;
      continue;
    }
    const key = (current << 8) | literal;
    let slot = (Math.imul(key, 0x9e3779b1) >>> (32 - HASH_BITS)) & (HASH_SIZE - 1);
    while (keys[slot] !== NONE && keys[slot] !== key) slot = (slot + 1) & (HASH_SIZE - 1);
    if (keys[slot] === key) {
      current = codes[slot] ?? 0;
      continue;
    }
    write(current);
    current = literal;
    if (advance()) {
      keys[slot] = key;
      codes[slot] = hi;
    }
  }
  if (current !== NONE) {
    write(current);
    advance();
  }
  write(END);
  if (bitCount > 0) byte(bits & 0xff);
  return out.subarray(0, size);
}
