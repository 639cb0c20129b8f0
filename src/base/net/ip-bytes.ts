/**
 * Converts IP addresses between text and bytes in network order. The text produced is canonical (RFC 5952 for IPv6).
 */

const ZERO = 0x30;

/** Converts an address that has already been validated. */
export function ipv4Bytes(address: string): Buffer {
  // Avoids intermediate arrays, because a container on a large network is configured with tens of thousands of
  // addresses.
  const bytes = Buffer.allocUnsafe(4);
  for (let index = 0, at = 0; index < 4; index++, at++) {
    let value = 0;
    for (; at < address.length && address[at] !== "."; at++) value = value * 10 + address.charCodeAt(at) - ZERO;
    bytes[index] = value;
  }
  return bytes;
}

/** Converts an address that has already been validated. A zone is ignored. */
export function ipv6Bytes(address: string): Buffer {
  let text = address.split("%")[0] ?? "";
  const dotted = /^(.*:)(\d+\.\d+\.\d+\.\d+)$/.exec(text);
  if (dotted) {
    const tail = ipv4Bytes(dotted[2] ?? "");
    text = `${dotted[1]}${tail.readUInt16BE(0).toString(16)}:${tail.readUInt16BE(2).toString(16)}`;
  }
  const [head = "", tail] = text.split("::");
  const left = head ? head.split(":") : [];
  const right = tail ? tail.split(":") : [];
  const groups = tail === undefined ? left : [...left, ...Array(8 - left.length - right.length).fill("0"), ...right];
  const bytes = Buffer.alloc(16);
  groups.forEach((group, index) => {
    bytes.writeUInt16BE(Number.parseInt(group, 16), index * 2);
  });
  return bytes;
}

export function fromBytes(bytes: Buffer): string {
  if (bytes.length === 4) return `${bytes[0]}.${bytes[1]}.${bytes[2]}.${bytes[3]}`;
  const groups: number[] = [];
  for (let i = 0; i < 16; i += 2) groups.push(bytes.readUInt16BE(i));
  let start = -1;
  let length = 1;
  for (let i = 0; i < 8; i++) {
    let end = i;
    while (end < 8 && groups[end] === 0) end++;
    if (end - i > length) {
      start = i;
      length = end - i;
    }
  }
  const hex = (part: number[]) => part.map((group) => group.toString(16)).join(":");
  if (start < 0) return hex(groups);
  return `${hex(groups.slice(0, start))}::${hex(groups.slice(start + length))}`;
}
