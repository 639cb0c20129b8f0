/**
 * Assembles, without a compiler, a 32-bit x86 program that creates a socket with the legacy socketcall(2), which takes
 * its arguments from memory. The program exits with 0 on success, otherwise with the errno.
 */
const BASE = 0x08048000;
const HEADERS = 84;

const little = (...values: number[]): number[] =>
  values.flatMap((value) => [value & 0xff, (value >>> 8) & 0xff, (value >>> 16) & 0xff, value >>> 24]);
const half = (...values: number[]): number[] => values.flatMap((value) => [value & 0xff, value >>> 8]);

export function socketcall(family: number, type: number): Uint8Array {
  const code = (args: number) => [
    ...[0xb8, ...little(102)], // mov eax, socketcall
    ...[0xbb, ...little(1)], // mov ebx, SYS_SOCKET
    ...[0xb9, ...little(args)], // mov ecx, args
    ...[0xcd, 0x80], // int 0x80
    ...[0x85, 0xc0, 0x79, 0x04], // test eax, eax; jns to the xor
    ...[0xf7, 0xd8, 0xeb, 0x02], // neg eax; jmp over the xor
    ...[0x31, 0xc0], // xor eax, eax
    ...[0x89, 0xc3, 0xb8, ...little(1), 0xcd, 0x80], // exit(eax)
  ];
  const program = [...code(BASE + HEADERS + code(0).length), ...little(family, type, 0)];
  const size = HEADERS + program.length;
  return Uint8Array.from([
    ...[0x7f, 0x45, 0x4c, 0x46, 1, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0],
    ...[...half(2, 3), ...little(1, BASE + HEADERS, 52, 0, 0), ...half(52, 32, 1, 0, 0, 0)],
    ...little(1, 0, BASE, BASE, size, size, 5, 0x1000),
    ...program,
  ]);
}
