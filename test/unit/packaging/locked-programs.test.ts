// @isolated
/** Fetching the locked programs with the real apt from a local server, and what happens when they cannot be had. */
import assert from "node:assert/strict";
import { cpSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { after, before, describe, test } from "node:test";
import type { Component } from "../../../packaging/components.ts";
import { APT_HELPER, mirrorOf, outputOf } from "../../../packaging/debian-archive.ts";
import { Downloads } from "../../../packaging/downloads.ts";
import type { LockedPackage, ProgramLock } from "../../../packaging/lock.ts";
import { renderNotices } from "../../../packaging/notices.ts";
import { setUpPrograms } from "../../../packaging/programs.ts";
import { releasePrograms } from "../../../packaging/release-programs.ts";
import { writeSourceArchive } from "../../../packaging/source-archive.ts";
import { localArchive, MIRROR, SNAPSHOTS } from "./local-archive.ts";

const tool: Component = { suites: [], range: ["0"], files: ["tool"] };
const lockOf = (tool: LockedPackage): ProgramLock => ({
  packages: { amd64: { tool }, arm64: { tool } },
  sources: {},
  linked: {},
});

function setUp(cache: string, locked: LockedPackage, component = tool) {
  const said: string[] = [];
  setUpPrograms(cache, lockOf(locked), { tool: component }, (line) => said.push(line));
  const path = join(cache, "programs/tool");
  const version = existsSync(path) ? readFileSync(path, "latin1").split(" ").at(-1) : undefined;
  return { version, warnings: said.filter((line) => line.startsWith("warning")) };
}

describe("locked programs", { skip: !existsSync(APT_HELPER) && "this machine has no apt" }, () => {
  let archive: Awaited<ReturnType<typeof localArchive>>;
  before(async () => {
    archive = await localArchive();
    assert.equal(mirrorOf("debian"), `${archive.address}/${MIRROR}`);
  });
  after(() => archive.close());
  const fresh = () => mkdtempSync(join(archive.dir, "cache-"));

  test("they come from the configured mirror once, or from the snapshot archive", () => {
    const [cache, first] = [fresh(), archive.publish(MIRROR, "2.0+ds~1")];
    assert.deepEqual(setUp(cache, first), { version: "2.0+ds~1", warnings: [] });
    for (const path of [join(archive.dir, MIRROR, first.path), join(cache, "downloads")])
      rmSync(path, { recursive: true });
    assert.deepEqual(setUp(cache, first), { version: "2.0+ds~1", warnings: [] });
    assert.deepEqual(setUp(cache, archive.publish(SNAPSHOTS, "2.1+ds~1")), { version: "2.1+ds~1", warnings: [] });
  });

  test("a file with another checksum is used from neither a server nor the cache", () => {
    const locked = archive.publish(SNAPSHOTS, "3.0");
    archive.publish(MIRROR, "3.0", "/bin/false");
    const downloads = new Downloads(fresh());
    const path = downloads.fetch(locked);
    assert.ok(readFileSync(path).equals(readFileSync(join(archive.dir, SNAPSHOTS, locked.path))));
    writeFileSync(path, "damaged");
    rmSync(join(archive.dir, SNAPSHOTS, locked.path));
    assert.throws(
      () => downloads.fetch(locked),
      /tool_3\.0_all\.deb \(mirror: Hash Sum mismatch; snapshot archive: 404/,
    );
  });

  test("the machine's own release stands in until they can be had, but not in a package or for a cached program", () => {
    const [cache, locked] = [fresh(), archive.publish("nowhere", "4.0")];
    const { version, warnings } = setUp(cache, locked);
    assert.equal(version, "1.0");
    assert.match(warnings.join("\n"), /^warning: failed to fetch tool_4\.0.*; continuing with tool 1\.0$/);
    assert.throws(
      () => releasePrograms(fresh(), lockOf(locked), "amd64", { tool }, new Downloads(cache)),
      /failed to fetch/,
    );

    cpSync(join(archive.dir, "nowhere", locked.path), join(archive.dir, MIRROR, locked.path));
    assert.deepEqual(setUp(cache, locked), { version: "4.0", warnings: [] });
    const later = setUp(cache, archive.publish("nowhere", "4.1"));
    assert.deepEqual([later.version, later.warnings.length], ["4.0", 1]);
    const store: Component = { ...tool, range: ["3", "4"], upgradesData: true };
    assert.equal(setUp(cache, archive.publish(MIRROR, "3.9"), store).version, "4.0", "its data may need it");
  });

  test("only an optional program may be missing from both", () => {
    const [locked, other] = [archive.publish("nowhere", "5.0"), { ...tool, files: ["other"] }];
    assert.throws(() => setUp(fresh(), locked, other), /has no substitute: no package has the program other/);
    assert.match(setUp(fresh(), locked, { ...other, isOptional: true }).warnings.join(), /continuing with no tool$/);
  });

  test("a program that needs a library which is not bundled is refused", () => {
    const lock = lockOf(archive.publish(MIRROR, "6.0", "/bin/tar"));
    assert.throws(
      () => releasePrograms(fresh(), lock, "amd64", { tool }, new Downloads(fresh())),
      /needs (libacl\.so\.1, which is neither|glibc)/,
    );
  });

  test("the notices cover statically linked code, and the source archive has the locked sources", () => {
    const [library, dropped] = [archive.publish(MIRROR, "7.1"), archive.publish(SNAPSHOTS, "7.2")];
    const lock = {
      ...lockOf(archive.publish(MIRROR, "7.0")),
      linked: { library },
      sources: { a: [library, dropped], b: [library] },
    };
    const downloads = new Downloads(fresh());
    const path = join(fresh(), "sources.tar");
    writeSourceArchive(path, lock, downloads);
    assert.deepEqual(
      outputOf("tar", ["-tf", path]).match(/(?<=^sources\/debian\/).+/gm),
      [library, dropped].map((file) => basename(file.path)),
    );
    const notices = renderNotices(releasePrograms(fresh(), lock, "amd64", { tool }, downloads));
    assert.match(notices, /package tool 7\.0.*the license of 7\.0.*Statically linked: library.*the license of 7\.1/s);
  });
});
