import assert from "node:assert/strict";
import { test } from "node:test";
import { withSearch } from "../../../src/runtime/seccomp-search.ts";
import { random } from "../../support/random.ts";
import { decide } from "./bpf.ts";

const one = (code: number, k: number, yes = 0, no = 0) =>
  Buffer.from(Uint32Array.of(code | (yes << 16) | (no << 24), k).buffer);
const values = [...Array.from({ length: 24 }, (_, n) => n), 0x7fff_ffff, 0x8000_0000, 0xffff_fffe, 0xffff_ffff];

/** Begins as libseccomp's do, and goes on with anything. */
function anyProgram(next: (below: number) => number): Buffer {
  const length = 20 + next(200);
  const value = () => values[next(values.length)] ?? 0;
  const body = Array.from({ length }, (_, index) => {
    const skip = () => next(length - index);
    const rare = [
      ...[one(0x20, 4 * next(5)), one(0x54, value()), one(0x05, skip()), one(0x16, 0)],
      ...[0, 1, 2].map((answer) => one(0x06, answer)),
      ...[0x25, 0x35, 0x45].map((code) => one(code, value(), skip(), next(2) * skip())),
    ];
    return rare[next(30)] ?? one(0x15, value(), skip());
  });
  return Buffer.concat([one(0x20, 4), one(0x15, 1, 0, next(length)), one(0x20, 0), ...body, one(0x06, 3)]);
}

test("any program decides the same with a search", () => {
  let changed = 0;
  for (let seed = 1; seed <= 300; seed++) {
    const next = random(seed);
    const given = anyProgram(next);
    const made = withSearch(given);
    if (made !== given) changed++;
    assert.ok(made.length <= given.length);
    assert.equal(made.readUInt16LE(made.length - 8) & 7, 6, "the kernel wants a return at the end");
    for (const architecture of [0, 1, 2, next(24), 0xffff_ffff]) {
      for (const number of values) {
        const call = [number, architecture, next(24), next(24), next(24)];
        assert.equal(decide(made, call).answer, decide(given, call).answer, `seed ${seed}: ${call}`);
      }
    }
  }
  assert.ok(changed > 200, `${changed} were changed`);
});

test("a search may be longer than a comparison can skip", () => {
  const allowed = Array.from({ length: 2_000 }, (_, n) => n).filter((n) => n % 8 < 5);
  const tests = allowed.flatMap((number) => [one(0x15, number, 0, 1), one(0x06, 1)]);
  const made = withSearch(Buffer.concat([one(0x20, 4), one(0x20, 0), ...tests, one(0x06, 0)]));
  for (let number = 0; number < 2_010; number++) {
    const { answer, steps } = decide(made, [number]);
    assert.equal(answer, Number(allowed.includes(number)));
    assert.ok(steps < 20);
  }
});

test("a jump out of the program is refused", () => {
  assert.throws(() => withSearch(Buffer.concat([one(0x20, 4), one(0x15, 1, 5), one(0x06, 0)])), RangeError);
});
