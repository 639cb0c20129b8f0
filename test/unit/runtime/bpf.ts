/** Runs a seccomp program as the kernel does. `call`: the words of struct seccomp_data. */
export function decide(program: Buffer, call: readonly number[]): { answer: number; steps: number } {
  let value = 0;
  for (let [at, steps] = [0, 1]; ; at += 8, steps++) {
    const code = program.readUInt16LE(at);
    const k = program.readUInt32LE(at + 4);
    if (code === 0x06) return { answer: k, steps };
    if (code === 0x16) return { answer: value, steps };
    if (code === 0x20) value = call[k / 4] ?? 0;
    else if (code === 0x54) value = (value & k) >>> 0;
    else if (code === 0x05) at += 8 * k;
    else at += 8 * program.readUInt8(at + (holds(code, value, k) ? 2 : 3));
  }
}

function holds(code: number, value: number, k: number): boolean {
  if (code === 0x15) return value === k;
  if (code === 0x25) return value > k;
  if (code === 0x35) return value >= k;
  if (code === 0x45) return (value & k) !== 0;
  throw new Error(`no instruction: ${code}`);
}
