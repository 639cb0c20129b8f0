// @isolated
/** The choice between the release's programs and the host's. */
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, dirname, join } from "node:path";
import { after, test } from "node:test";
import { components, isInRange } from "../../../../packaging/components.ts";
import { nullLogger } from "../../../../src/base/log.ts";
import { fileIdentity, locateProgram, programVersion } from "../../../../src/base/process/programs.ts";
import { systemClock } from "../../../../src/base/time/clock.ts";
import { nftLibraryFiles } from "../../../../src/kernel/netfilter/nft-library.ts";
import { containerdEnvironment } from "../../../../src/runtime/containerd/config.ts";
import { findRuntimes } from "../../../../src/runtime/oci.ts";
import { PrivateCopy } from "../../../../src/runtime/private-copy.ts";
import { chooseEtcd, parseEtcdVersion } from "../../../../src/swarm/store/etcd/version.ts";

const base = mkdtempSync(join(tmpdir(), "skein-programs-"));
after(() => rmSync(base, { recursive: true }));

type Programs = Readonly<Record<string, string>>;

/** Sets up programs that print these texts. */
function given(release: Programs, host: Programs): { release: string; host: string } {
  const dir = mkdtempSync(join(base, "case-"));
  for (const [place, programs] of Object.entries({ release, host })) {
    mkdirSync(join(dir, place));
    for (const [name, text] of Object.entries(programs)) {
      writeFileSync(join(dir, place, name), `#!/bin/sh\necho '${text}'\n`, { mode: 0o755 });
    }
  }
  process.env.SKEIN_PROGRAMS = join(dir, "release");
  process.env.PATH = join(dir, "host");
  return { release: join(dir, "release"), host: join(dir, "host") };
}

const whose = (path: string | undefined) => path && basename(dirname(path));

test("a setting comes first, then the release, then PATH", () => {
  const { host } = given({ rsync: "" }, { rsync: "", git: "" });
  assert.equal(whose(locateProgram("rsync", join(host, "rsync"))), "host");
  assert.equal(locateProgram("rsync", join(host, "missing")), undefined);
  assert.deepEqual(
    ["rsync", "git", "missing"].map((name) => whose(locateProgram(name))),
    ["release", "host", undefined],
  );
});

const copyIn = (host: string, ...names: [string, ...string[]]) =>
  new PrivateCopy(join(host, "../copies"), names, nullLogger);
const script = (path: string, text: string) => writeFileSync(path, `#!/bin/sh\n${text}\n`, { mode: 0o755 });

test("the host's containerd is copied with its shim, if it is newer than the release's", () => {
  const containerd = "containerd github.com/containerd/containerd/v2 2.1.9+unknown";
  for (const [text, expected] of [
    ["containerd github.com/containerd/containerd 1.6.20~ds1 1.6.20~ds1-1+deb12u3", "release"],
    ["containerd containerd.io v2.1.10 1c4457e0", "containerd"],
    ["containerd containerd.io v2.2.0 1c4457e0", "containerd"],
    [containerd, "release"],
    ["error while loading shared libraries", "release"],
  ] as const) {
    const { host } = given({ containerd, shim: "v 1.0" }, { containerd: text, shim: "v 2.0" });
    const path = copyIn(host, "containerd", "shim").path() ?? "";
    assert.equal(whose(path), expected, text);
    assert.equal(programVersion(join(path, "../shim")), expected === "release" ? "1.0" : "2.0");
  }
  const { host } = given({ containerd }, { containerd: "containerd v9.0" });
  assert.equal(whose(copyIn(host, "containerd", "shim").path()), "release", "it has no shim");
});

test("a copy follows the host's upgrades and downgrades at one path, and outlasts the host's program", () => {
  const { host, release } = given({ runc: "runc version 1.3.6" }, { runc: "runc version 1.1.5" });
  const copy = copyIn(host, "runc");
  assert.equal(whose(copy.path()), "release");
  const path = join(host, "../copies/runc/runc");
  for (const version of ["1.14.0", "1.14.10", "1.4.0"]) {
    script(join(host, "runc"), `echo runc version ${version}`);
    assert.deepEqual([copy.path(), programVersion(path)], [path, version]);
  }
  const file = fileIdentity(path);
  assert.equal(fileIdentity(copyIn(host, "runc").path()), file, "the next daemon copies nothing");
  rmSync(join(host, "runc"));
  assert.deepEqual([copy.path(), copyIn(host, "runc").path()].map(fileIdentity), [file, file]);

  script(join(release, "runc"), "echo runc version 1.20.0");
  assert.equal(whose(copy.path()), "release");
  assert.equal(programVersion(path), "1.20.0", "running shims get the release's");
});

test("the host's crun is not adopted while it has known faults, and an earlier copy of such a version is given up", () => {
  const { host } = given({ runc: "", crun: "crun version 1.28" }, { crun: "crun version 1.29" });
  const earlier = copyIn(host, "crun").path() ?? "";
  const minVersion = findRuntimes("crun")[0]?.minVersion;
  const copy = new PrivateCopy(join(host, "../copies"), ["crun"], nullLogger, systemClock, minVersion);
  for (const version of ["1.29", "1.30.1", "1.31", "1.32"]) {
    script(join(host, "crun"), `echo crun version ${version}`);
    const expected = version === "1.32" ? version : "1.28";
    assert.deepEqual([programVersion(copy.path() ?? ""), programVersion(earlier)], [expected, expected], version);
  }
});

test("a copy that needs a removed file, or that cannot be made, gives way to the release's program", () => {
  const { host } = given({ runc: "runc version 1.3.6" }, { real: "runc version 1.4.0" });
  const copy = copyIn(host, "runc");
  script(join(host, "runc"), `exec "\${0%/*}/real"`);
  assert.equal(whose(copy.path()), "release");
  script(join(host, "runc"), `exec ${host}/real`);
  const path = copy.path() ?? "";
  assert.equal(programVersion(path), "1.4.0");
  assert.equal(whose(new PrivateCopy("/dev/null", ["runc"], nullLogger).path()), "release");
  rmSync(host, { recursive: true });
  assert.deepEqual([whose(copy.path()), programVersion(path)], ["release", "1.3.6"]);
});

test("a program that is not bundled, or that a setting names, runs in place", () => {
  const { host } = given({ runc: "", crun: "" }, { containerd: "containerd v2.2.0", crun: "" });
  assert.equal(whose(copyIn(host, "containerd").path()), "host");
  const runtimes = findRuntimes(undefined, undefined, [{ name: "crun", path: "crun" }]);
  assert.deepEqual(
    runtimes.map(({ path, isBundled }) => [whose(path), isBundled]),
    [
      ["release", true],
      ["host", undefined],
    ],
  );
});

test("each containerd finds its own shim first", () => {
  const { release, host } = given({}, { containerd: "" });
  assert.equal(containerdEnvironment(join(release, "containerd")).PATH, `${release}:${host}`);
  assert.equal(containerdEnvironment(join(host, "containerd")).PATH, host);
});

test("etcd is the release's, unless that would downgrade the data or skip a minor version", async () => {
  for (const [release, host, data, expected] of [
    ["3.5.30", "3.7.0", undefined, "release"],
    ["3.5.30", "3.6.4", "3.4.23", "release"],
    ["3.5.30", "3.4.23", "3.4.23", "release"],
    ["3.5.30", "3.6.4", "3.6.4", "host"],
    ["3.5.30", "3.5.31", "3.5.31", "host"],
    ["3.6.4", "3.5.30", "3.4.23", "host"],
    ["3.5.30", "3.3.25", "3.6.4", "release"],
  ] as const) {
    given({ etcd: `etcd Version: ${release}` }, { etcd: `etcd Version: ${host}` });
    const { path } = await chooseEtcd("etcd", parseEtcdVersion(data ?? ""));
    assert.equal(whose(path), expected, `${release}, ${host}, data of ${data}`);
  }
});

test("libnftables is the release's, unless the host's is newer", () => {
  const name = "libnftables.so.1";
  const chosen = ({ release, host }: ReturnType<typeof given>) => nftLibraryFiles(release, [host]);
  const files = chosen(given({ [name]: "" }, { [name]: "nft_ctx_get_optimize" }));
  const bundled = [...Object.values(components.libnftables1?.libraries ?? {}), name];
  assert.deepEqual(
    files.map((path) => `${whose(path)}/${basename(path)}`),
    bundled.map((file) => `release/${file}`),
  );
  assert.deepEqual(chosen(given({ [name]: "" }, { [name]: "nft_ctx_input_get_flags" })).map(whose), ["host"]);
  assert.deepEqual(chosen(given({}, {})), [name]);
});

test("version ranges accept Debian's versions by their upstream part", () => {
  const versions = ["3.5.15-9", "3.5.16~ds1-1", "1:3.5.30-2", "3.6.0-1", "3.10.1-1", ""];
  assert.deepEqual(
    versions.filter((version) => isInRange(version, ["3.5.16", "3.6"])),
    ["3.5.16~ds1-1", "1:3.5.30-2"],
  );
});
