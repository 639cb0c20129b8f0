/** Encodes tar headers in the POSIX format. `tar-stream` cannot write names and attributes that are not UTF-8. Pure. */
import { rawOf } from "../paths/byte-paths.ts";
import { BLOCK, checksum, type RawHeader } from "./header.ts";

const NAME_BYTES = 100;
/** The offset of each numeric field, and its number of octal digits. */
const numericFields = [
  ["mode", 100, 7],
  ["uid", 108, 7],
  ["gid", 116, 7],
  ["size", 124, 11],
  ["mtime", 136, 11],
  ["devmajor", 329, 7],
  ["devminor", 337, 7],
] as const;

/** The zeros that complete the last block of an entry's content. */
export const blockPadding = (size: number): Buffer => Buffer.alloc((BLOCK - (size % BLOCK)) % BLOCK);

/** An extended header comes first if there are attributes, or if a value does not fit into its field. */
export function encodeTarHeader(
  header: Pick<RawHeader, "flag" | "name"> & Partial<RawHeader>,
  attributes: readonly { name: string; value: Buffer }[] = [],
): Buffer {
  const { flag, name, linkname } = header;
  const block = Buffer.alloc(BLOCK);
  let records = "";
  name.copy(block, 0, 0, NAME_BYTES);
  if (name.length > NAME_BYTES) records += encodeRecord("path", name.toString("latin1"));
  linkname?.copy(block, 157, 0, NAME_BYTES);
  if (linkname && linkname.length > NAME_BYTES) records += encodeRecord("linkpath", linkname.toString("latin1"));
  for (const [field, offset, digits] of numericFields) {
    const value = header[field] ?? 0;
    const fits = value >= 0 && value < 8 ** digits;
    block.write((fits ? value : 0).toString(8).padStart(digits, "0"), offset);
    if (!fits) records += encodeRecord(field, String(value));
  }
  block.write(flag, 156);
  block.write("ustar\x0000", 257);
  block.write(`${checksum(block).toString(8).padStart(6, "0")}\0 `, 148);
  for (const attribute of attributes) {
    // A key ends at the first "=". This is GNU tar's escape.
    const key = `SCHILY.xattr.${rawOf(attribute.name).replaceAll("=", "%3D")}`;
    records += encodeRecord(key, attribute.value.toString("latin1"));
  }
  if (records === "") return block;
  const extended = encodeTarHeader({ flag: "x", name: Buffer.from("PaxHeader"), mode: 0o644, size: records.length });
  return Buffer.concat([extended, Buffer.from(records, "latin1"), blockPadding(records.length), block]);
}

/** A record begins with its length, which includes those digits. All strings have one character per byte. */
function encodeRecord(key: string, value: string): string {
  const rest = ` ${key}=${value}\n`;
  const digits = String(rest.length + String(rest.length).length).length;
  return `${rest.length + digits}${rest}`;
}
