/** Files and changes that a plain `rsync -a` copies wrongly while reporting success, and a description to compare trees by. */
import { createHash, randomBytes } from "node:crypto";
import * as fs from "node:fs";
import { join } from "node:path";
import koffi from "koffi";
import { errnoOf } from "../../src/base/errors.ts";
import { attributeNames, extendedAttribute, makeNode, mkfifo, setExtendedAttribute } from "../../src/runtime/libc.ts";

const libc = koffi.load("libc.so.6");
const mmap = libc.func("uintptr_t mmap(void *at, size_t size, int protection, int flags, int fd, long offset)");
const munmap = libc.func("int munmap(uintptr_t at, size_t size)");
const memset = libc.func("void *memset(uintptr_t at, int byte, size_t size)");
const [PROT_READ_WRITE, MAP_SHARED, PAGE] = [3, 1, 4096];

const MIB = 1 << 20;
/** cap_net_bind_service=ep */
const capability = Buffer.from("0100000200040000000000000000000000000000", "hex");
/** u::rw, u:1234:r, g::r, m::r, o::- in the kernel's format. */
const acl = Buffer.from(
  ["02000000", "01000600ffffffff", "02000400d2040000", "04000400ffffffff", "10000400ffffffff", "20000000ffffffff"].join(
    "",
  ),
  "hex",
);

export function setAttribute(path: string, name: string, value: string | Buffer): void {
  const fd = fs.openSync(path, "r");
  try {
    setExtendedAttribute(fd, name, Buffer.from(value));
  } finally {
    fs.closeSync(fd);
  }
}

/** Writes a file in place, with an mtime that does not tell its versions apart. */
export function writeAt(path: string, content: string | Buffer, seconds = 1_600_000_000): void {
  fs.writeFileSync(path, content);
  fs.utimesSync(path, seconds, seconds);
}

/** Fills an empty directory, whose paths `at` gives, and returns the change to make between two passes. */
type Trap = (at: (name?: string) => string) => () => void;

const traps: Record<string, Trap> = {
  "same-second write"(at) {
    writeAt(at("f"), "one", 1_600_000_000.25);
    return () => writeAt(at("f"), "two", 1_600_000_000.75);
  },
  "restored mtime"(at) {
    writeAt(at("f"), "one");
    return () => writeAt(at("f"), "two");
  },
  "mmap write"(at) {
    fs.writeFileSync(at("f"), Buffer.alloc(PAGE));
    const fd = fs.openSync(at("f"), "r+");
    const page = mmap(null, PAGE, PROT_READ_WRITE, MAP_SHARED, fd, 0);
    memset(page, 1, 16);
    return () => {
      memset(page, 2, 16);
      munmap(page, PAGE);
      fs.closeSync(fd);
    };
  },
  "swapped directories"(at) {
    for (const name of ["a", "b"]) {
      fs.mkdirSync(at(name));
      writeAt(at(`${name}/f`), name);
    }
    return () => {
      fs.renameSync(at("a"), at("c"));
      fs.renameSync(at("b"), at("a"));
      fs.renameSync(at("c"), at("b"));
    };
  },
  "extended attributes"(at) {
    for (const name of ["kept", "changed"]) writeAt(at(name), name);
    for (const name of ["user.note", "user.rsync.%stat"]) setAttribute(at("kept"), name, "100644 0,0 5:5");
    setAttribute(at("changed"), "user.long", "a".repeat(100));
    return () => setAttribute(at("changed"), "user.long", "b".repeat(100));
  },
  capability(at) {
    const write = (content: string) => {
      writeAt(at("f"), content);
      fs.chownSync(at("f"), 70, 70);
      setAttribute(at("f"), "security.capability", capability);
    };
    write("one");
    return () => write("two");
  },
  ACL(at) {
    for (const name of ["early", "late"]) writeAt(at(name), name);
    setAttribute(at("early"), "system.posix_acl_access", acl);
    setAttribute(at(), "system.posix_acl_default", acl);
    return () => setAttribute(at("late"), "system.posix_acl_access", acl);
  },
  holes(at) {
    const write = (position: number) => {
      const fd = fs.openSync(at("f"), fs.constants.O_CREAT | fs.constants.O_WRONLY);
      fs.writeSync(fd, randomBytes(PAGE), 0, PAGE, position);
      fs.closeSync(fd);
    };
    write(8 * MIB);
    for (const name of ["zeroed", "shrunk"]) writeAt(at(name), randomBytes(16 * PAGE));
    return () => {
      writeAt(at("zeroed"), Buffer.concat([Buffer.alloc(7 * PAGE + 1), Buffer.from("x"), Buffer.alloc(9 * PAGE - 2)]));
      fs.truncateSync(at("shrunk"), PAGE + 1);
      write(2 * MIB);
      fs.truncateSync(at("f"), 16 * MIB);
    };
  },
  "hard links"(at) {
    for (const name of ["a", "single"]) writeAt(at(name), "one");
    fs.linkSync(at("a"), at("b"));
    return () => {
      writeAt(at("a"), "two");
      fs.linkSync(at("single"), at("joined"));
    };
  },
  "split hard link"(at) {
    for (const name of ["a", "same"]) {
      writeAt(at(name), "one");
      fs.linkSync(at(name), at(`${name}2`));
    }
    return () => {
      for (const name of ["a2", "same2"]) fs.unlinkSync(at(name));
      writeAt(at("a2"), "two");
      writeAt(at("same2"), "one");
    };
  },
  "owners, modes and special files"(at) {
    writeAt(at("setuid"), "one");
    fs.chownSync(at("setuid"), 100_000, 999);
    fs.chmodSync(at("setuid"), 0o6750);
    fs.mkdirSync(at("closed"));
    writeAt(at("closed/f"), "one");
    fs.chownSync(at("closed"), 999, 999);
    fs.chmodSync(at("closed"), 0);
    mkfifo(at("fifo"));
    makeNode(at("device"), fs.constants.S_IFCHR | 0o600, 0x103);
    for (const target of ["/etc/hostname", "../../..", "nowhere"]) fs.symlinkSync(target, at(`link${target.length}`));
    return () => fs.chmodSync(at("closed/f"), 0o400);
  },
  "names, deletions and changed types"(at) {
    const odd = ["-rf", "two\nlines", "[*]?\\", ".rsync-filter", "a b"].map((name) => Buffer.from(at(name)));
    odd.push(Buffer.concat([Buffer.from(at("latin")), Buffer.from([0xe9, 0xff])]));
    const writeOdd = (content: string) => {
      for (const path of odd) {
        fs.writeFileSync(path, content);
        fs.utimesSync(path, 1_600_000_000, 1_600_000_000);
      }
    };
    writeOdd("- *");
    for (const name of ["gone", "to-dir"]) writeAt(at(name), "one");
    fs.mkdirSync(at("to-link"));
    writeAt(at("to-link/f"), "one");
    return () => {
      writeOdd("+ *");
      for (const name of ["gone", "to-dir", "to-link"]) fs.rmSync(at(name), { recursive: true });
      fs.mkdirSync(at("to-dir"));
      fs.symlinkSync("to-dir", at("to-link"));
    };
  },
};

/** Sets every trap below `root`, and returns the function that springs them. */
export function setTraps(root: string): () => void {
  const changes = Object.entries(traps).map(([name, trap]) => {
    fs.mkdirSync(join(root, name));
    return trap((entry = "") => join(root, name, entry));
  });
  fs.chownSync(root, 70, 71);
  fs.chmodSync(root, 0o2750);
  return () => {
    for (const change of changes) change();
  };
}

/** Everything that a copy must keep, by path. */
export function describeTree(root: string): Record<string, object> {
  const found: Record<string, object> = {};
  const firstNames = new Map<bigint, string>();
  const visit = (name: string) => {
    const path = Buffer.concat([Buffer.from(root), Buffer.from(name, "latin1")]);
    const stat = fs.lstatSync(path, { bigint: true });
    const { mode, uid, gid, mtimeNs, rdev, ino } = stat;
    if (!firstNames.has(ino)) firstNames.set(ino, name);
    found[name] = {
      metadata: { mode, uid, gid, mtimeNs, rdev },
      sameAs: firstNames.get(ino),
      attributes: attributeNames(path).map((one) => [one, extendedAttribute(path, one)]),
      content: stat.isFile() && createHash("sha256").update(fs.readFileSync(path)).digest("hex"),
      mebibytes: (stat.blocks * 512n) / BigInt(MIB),
      target: stat.isSymbolicLink() && fs.readlinkSync(path),
    };
    if (stat.isDirectory()) for (const entry of fs.readdirSync(path, "latin1").sort()) visit(`${name}/${entry}`);
  };
  visit("");
  return found;
}

/**
 * Makes one random change below `root`. Names, sizes and mtimes come from small sets, so that different files often look
 * alike. A change that the tree does not allow does nothing.
 */
export function changeAtRandom(root: string, pick: (below: number) => number): void {
  const dir = () => join(root, ...Array.from({ length: pick(3) }, () => `d${pick(3)}`));
  const file = () => join(dir(), `f${pick(4)}`);
  const write = () => writeAt(file(), String(1000 + pick(9000)));
  const makeDir = () => fs.mkdirSync(dir(), { recursive: true });
  const swap = (a: string, b: string) => {
    if (![a, b].every(fs.existsSync) || a.startsWith(b) || b.startsWith(a)) return;
    fs.renameSync(a, join(root, "swap"));
    fs.renameSync(b, a);
    fs.renameSync(join(root, "swap"), b);
  };
  const changes = [
    ...[write, write, write, write, makeDir],
    () => fs.linkSync(file(), file()),
    () => fs.linkSync(file(), file()),
    () => fs.renameSync(file(), file()),
    () => fs.renameSync(dir(), dir()),
    () => swap(dir(), dir()),
    () => swap(file(), file()),
    () => fs.unlinkSync(file()),
    () => fs.chmodSync(file(), 0o600 + pick(2)),
    () => setAttribute(file(), "user.n", String(pick(2))),
  ];
  try {
    changes[pick(changes.length)]?.();
  } catch (error) {
    if (!["ENOENT", "EEXIST", "EINVAL", "ENOTEMPTY"].includes(errnoOf(error) ?? "")) throw error;
  }
}
