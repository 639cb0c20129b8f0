/** Splits a multiplexed byte stream into frames, buffering an incomplete frame until more data arrives. */
import type { StdStream } from "../../src/api/http/stdcopy.ts";
export function createUnframer(): (chunk: Uint8Array) => { stream: StdStream; data: Buffer }[] {
  let rest: Buffer = Buffer.alloc(0);
  return (chunk) => {
    rest = Buffer.concat([rest, chunk]);
    const out: { stream: StdStream; data: Buffer }[] = [];
    while (rest.length >= 8) {
      const length = rest.readUInt32BE(4);
      if (rest.length < 8 + length) break;
      const stream = rest[0] === 2 ? "stderr" : rest[0] === 1 ? "stdout" : "stdin";
      out.push({ stream, data: rest.subarray(8, 8 + length) });
      rest = rest.subarray(8 + length);
    }
    return out;
  };
}
