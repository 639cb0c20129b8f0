/**
 * Shrinks screenshots to a quarter of their size by converting Chromium's RGB output to a palette. If a page has too
 * many colours, the rare ones are mapped to the nearest frequent ones.
 */
import assert from "node:assert/strict";
import { crc32, deflateSync, inflateSync } from "node:zlib";

const SIGNATURE = Buffer.from("89504e470d0a1a0a", "hex");
const COLOURS = 256;
/** Reserved for colours that are unlike the frequent ones, such as that of a single red mark. */
const RARE_COLOURS = 32;
const isSimilar = (a: number, b: number) =>
  [0, 8, 16].every((shift) => Math.abs(((a >> shift) & 255) - ((b >> shift) & 255)) < 32);
/** Bytes per pixel of the colour types that Chromium writes. */
const bytesOf: Readonly<Record<number, number>> = { 2: 3, 6: 4 };

export function smallerPng(png: Buffer): Buffer {
  const header = chunksOf(png, "IHDR")[0] ?? Buffer.alloc(13);
  const [width, height, size] = [header.readUInt32BE(0), header.readUInt32BE(4), bytesOf[header[9] ?? 0] ?? 0];
  assert.ok(header[8] === 8 && size > 0, "a PNG as Chromium writes it");
  const pixels = unfiltered(inflateSync(Buffer.concat(chunksOf(png, "IDAT"))), width * size, height, size);
  const counts = new Map<number, number>();
  const colourAt = (at: number) => pixels.readUIntBE(at * size, 3);
  for (let at = 0; at < width * height; at++) counts.set(colourAt(at), (counts.get(colourAt(at)) ?? 0) + 1);
  const byCount = [...counts].sort((a, b) => b[1] - a[1]).map(([colour]) => colour);
  const palette = byCount.slice(0, COLOURS - RARE_COLOURS);
  for (const colour of byCount.slice(palette.length)) {
    if (palette.length < COLOURS && !palette.some((known) => isSimilar(known, colour))) palette.push(colour);
  }
  const places = new Map([...counts.keys()].map((colour) => [colour, nearest(palette, colour)]));
  const lines = Buffer.alloc((width + 1) * height);
  for (let at = 0; at < width * height; at++) {
    lines[at + Math.floor(at / width) + 1] = places.get(colourAt(at)) ?? 0;
  }
  const plain = Buffer.from(header);
  // Indexed colour.
  plain[9] = 3;
  return Buffer.concat([
    SIGNATURE,
    chunk("IHDR", plain),
    chunk("PLTE", Buffer.from(palette.flatMap(partsOf))),
    chunk("IDAT", deflateSync(lines, { level: 9, memLevel: 9 })),
    chunk("IEND", Buffer.alloc(0)),
  ]);
}

const partsOf = (colour: number) => [colour >> 16, (colour >> 8) & 255, colour & 255];

function nearest(palette: readonly number[], colour: number): number {
  const mine = partsOf(colour);
  const far = palette.map((one) => partsOf(one).reduce((sum, part, at) => sum + (part - (mine[at] ?? 0)) ** 2, 0));
  return far.indexOf(Math.min(...far));
}

function chunksOf(png: Buffer, wanted: string): Buffer[] {
  const found: Buffer[] = [];
  for (let at = SIGNATURE.length; at < png.length; at += 12 + png.readUInt32BE(at)) {
    if (png.toString("latin1", at + 4, at + 8) === wanted)
      found.push(png.subarray(at + 8, at + 8 + png.readUInt32BE(at)));
  }
  return found;
}

function chunk(name: string, data: Buffer): Buffer {
  const named = Buffer.concat([Buffer.from(name, "latin1"), data]);
  const ends = Buffer.alloc(8);
  ends.writeUInt32BE(data.length, 0);
  ends.writeUInt32BE(crc32(named), 4);
  return Buffer.concat([ends.subarray(0, 4), named, ends.subarray(4)]);
}

/** Reverses PNG's per-line filters: Sub, Up, Average and Paeth. */
function unfiltered(lines: Buffer, width: number, height: number, size: number): Buffer {
  const pixels = Buffer.alloc(width * height);
  for (let y = 0; y < height; y++) {
    const filter = lines[y * (width + 1)];
    for (let x = 0; x < width; x++) {
      const at = y * width + x;
      const left = x < size ? 0 : (pixels[at - size] ?? 0);
      const up = y === 0 ? 0 : (pixels[at - width] ?? 0);
      const corner = x < size || y === 0 ? 0 : (pixels[at - width - size] ?? 0);
      const guess = [0, left, up, (left + up) >> 1, paeth(left, up, corner)][filter ?? 0] ?? 0;
      pixels[at] = (lines[at + y + 1] ?? 0) + guess;
    }
  }
  return pixels;
}

function paeth(left: number, up: number, corner: number): number {
  const [a, b, c] = [Math.abs(up - corner), Math.abs(left - corner), Math.abs(left + up - 2 * corner)];
  return a <= b && a <= c ? left : b <= c ? up : corner;
}
