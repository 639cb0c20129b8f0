/** Reads which libraries a 64-bit little-endian ELF file needs, and lowers its glibc version (the LSB's "Symbol Versioning"). */
import { compareVersions } from "../src/base/process/programs.ts";

/** Rocky Linux 9 and Amazon Linux 2023 have it; Ubuntu 22.04 has 2.35. */
export const OLDEST_GLIBC = "2.34";

const [SHT_DYNAMIC, SHT_DYNSYM, SHT_GNU_VERNEED, SHT_GNU_VERSYM] = [6, 11, 0x6ffffffe, 0x6fffffff];
const SYMBOL_BYTES = 24;
const DYNAMIC_ENTRY_BYTES = 16;
const DT_NEEDED = 1n;
const STB_WEAK = 2;
/** The version index that accepts any definition. */
const VER_NDX_GLOBAL = 1;
/**
 * glibc 2.38 redirects strtol and its relatives to names with this prefix. They differ from the plain functions only in that
 * they accept "0b" before a binary number.
 */
const C23_PREFIX = "__isoc23_";

export const isElf = (file: Buffer): boolean => file.toString("latin1", 0, 4) === "\x7fELF";

function sectionsOf(elf: Buffer) {
  return Array.from({ length: elf.readUInt16LE(0x3c) }, (_, index) => {
    const at = Number(elf.readBigUInt64LE(0x28)) + index * elf.readUInt16LE(0x3a);
    return {
      type: elf.readUInt32LE(at + 4),
      offset: Number(elf.readBigUInt64LE(at + 24)),
      size: Number(elf.readBigUInt64LE(at + 32)),
      link: elf.readUInt32LE(at + 40),
      info: elf.readUInt32LE(at + 44),
    };
  });
}

const textAt = (elf: Buffer, at: number): string => elf.toString("latin1", at, elf.indexOf(0, at));

const partOfGlibc = /^(?:lib(?:c|m|dl|pthread|resolv|rt)|ld-linux-[\w-]+)\.so\./;

/** The sonames of the libraries that the file needs besides glibc. */
export function neededLibraries(elf: Buffer): string[] {
  const sections = sectionsOf(elf);
  const table = sections.find(({ type }) => type === SHT_DYNAMIC);
  if (!table) return [];
  const strings = sections[table.link]?.offset ?? 0;
  return Array.from(
    { length: table.size / DYNAMIC_ENTRY_BYTES },
    (_, index) => table.offset + index * DYNAMIC_ENTRY_BYTES,
  )
    .filter((at) => elf.readBigUInt64LE(at) === DT_NEEDED)
    .map((at) => textAt(elf, strings + Number(elf.readBigUInt64LE(at + 8))))
    .filter((soname) => !partOfGlibc.test(soname));
}

/** The Elf64_Vernaux entries that name a glibc version. `library` and `at` are the offsets of their Elf64_Verneed and of themselves. */
function glibcNeeds(elf: Buffer) {
  const sections = sectionsOf(elf);
  const table = sections.find(({ type }) => type === SHT_GNU_VERNEED);
  const needs: { library: number; at: number; index: number; version: string }[] = [];
  if (!table) return needs;
  const strings = sections[table.link]?.offset ?? 0;
  for (let i = 0, library = table.offset; i < table.info; i++, library += elf.readUInt32LE(library + 12)) {
    let at = library + elf.readUInt32LE(library + 8);
    for (let j = 0; j < elf.readUInt16LE(library + 2); j++, at += elf.readUInt32LE(at + 12)) {
      const name = textAt(elf, strings + elf.readUInt32LE(at + 8));
      // Packed relocations came with 2.36.
      const version = name === "GLIBC_ABI_DT_RELR" ? "2.36" : /^GLIBC_(\d.*)/.exec(name)?.[1];
      if (version) needs.push({ library, at, index: elf.readUInt16LE(at + 6), version });
    }
  }
  return needs;
}

/** The newest glibc version that the file needs; undefined for a static program. */
export const neededGlibc = (elf: Buffer): string | undefined =>
  glibcNeeds(elf)
    .map(({ version }) => version)
    .sort(compareVersions)
    .at(-1);

export const isTooNew = (version: string | undefined): boolean =>
  version !== undefined && compareVersions(version, OLDEST_GLIBC) > 0;

/**
 * Returns a copy that calls the plain functions instead of their C23 variants, as if it were compiled against an older glibc. Only
 * the dynamic symbol and version tables change. Throws if it needs anything else from a glibc after `OLDEST_GLIBC`.
 */
export function withoutC23Symbols(original: Buffer): Buffer {
  const elf = Buffer.from(original);
  const sections = sectionsOf(elf);
  const symbols = sections.find(({ type }) => type === SHT_DYNSYM);
  const versions = sections.find(({ type }) => type === SHT_GNU_VERSYM);
  if (!symbols || !versions) return elf;
  const strings = sections[symbols.link]?.offset ?? 0;
  const needs = glibcNeeds(elf);
  for (const need of needs.filter(({ version }) => isTooNew(version))) {
    const users = Array.from({ length: symbols.size / SYMBOL_BYTES }, (_, index) => ({
      name: symbols.offset + index * SYMBOL_BYTES,
      version: versions.offset + index * 2,
    })).filter(({ version }) => elf.readUInt16LE(version) === need.index);
    const older = needs.find(({ library, version }) => library === need.library && !isTooNew(version));
    const names = users.map(({ name }) => textAt(elf, strings + elf.readUInt32LE(name)));
    if (!older || names.length === 0 || !names.every((name) => name.startsWith(`${C23_PREFIX}strto`))) {
      throw new Error(`it needs glibc ${need.version} for ${names.join(", ") || "its relocations"}`);
    }
    for (const { name, version } of users) {
      // The plain name is the end of the same string.
      elf.writeUInt32LE(elf.readUInt32LE(name) + C23_PREFIX.length, name);
      elf.writeUInt16LE(VER_NDX_GLOBAL, version);
    }
    // The entry now repeats an older one's hash and name.
    elf.copy(elf, need.at, older.at, older.at + 4);
    elf.copy(elf, need.at + 8, older.at + 8, older.at + 12);
  }
  return elf;
}

/** Returns a copy that starts even if no library defines these symbols. */
export function withWeakImports(original: Buffer, names: readonly string[]): Buffer {
  const elf = Buffer.from(original);
  const sections = sectionsOf(elf);
  const symbols = sections.find(({ type }) => type === SHT_DYNSYM);
  if (!symbols) return elf;
  const strings = sections[symbols.link]?.offset ?? 0;
  for (let at = symbols.offset; at < symbols.offset + symbols.size; at += SYMBOL_BYTES) {
    // The upper half of st_info is the binding.
    if (names.includes(textAt(elf, strings + elf.readUInt32LE(at))))
      elf.writeUInt8((STB_WEAK << 4) | (elf.readUInt8(at + 4) & 0xf), at + 4);
  }
  return elf;
}
