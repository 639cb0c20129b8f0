// @isolated
/** The choice between the release's programs and the host's. */
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, dirname, join } from "node:path";
import { after, test } from "node:test";
import { components, isInRange } from "../../../packaging/components.ts";
import { locateProgram, newestProgram } from "../../../src/base/process/programs.ts";
import { nftLibraryFiles } from "../../../src/kernel/netfilter/nft-library.ts";
import { containerdEnvironment } from "../../../src/runtime/containerd/config.ts";
import { findRuntimes } from "../../../src/runtime/oci.ts";
import { chooseEtcd, parseEtcdVersion } from "../../../src/swarm/store/etcd/version.ts";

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

test("the host's containerd is used unless the release's is newer", () => {
  const containerd = "containerd github.com/containerd/containerd/v2 2.1.9+unknown";
  for (const [text, expected] of [
    ["containerd github.com/containerd/containerd 1.6.20~ds1 1.6.20~ds1-1+deb12u3", "release"],
    ["containerd containerd.io v2.1.10 1c4457e0", "host"],
    ["containerd containerd.io v2.2.0 1c4457e0", "host"],
    [containerd, "host"],
    ["error while loading shared libraries", "release"],
  ] as const) {
    given({ containerd }, { containerd: text });
    assert.equal(whose(newestProgram("containerd")), expected, text);
  }
});

test("a program that the host upgrades is noticed", () => {
  const { host } = given({ runc: "runc version 1.3.6" }, { runc: "runc version 1.1.5" });
  assert.equal(whose(newestProgram("runc")), "release");
  writeFileSync(join(host, "runc"), "#!/bin/sh\necho runc version 1.14.0\n");
  assert.equal(whose(newestProgram("runc")), "host");
});

test("each containerd finds its own shim first", () => {
  const { release, host } = given({}, {});
  assert.equal(containerdEnvironment(join(release, "containerd")).PATH, `${release}:${host}`);
  assert.equal(containerdEnvironment(join(host, "containerd")).PATH, host);
});

test("a host with an up-to-date runc keeps it as its default runtime", () => {
  const release = { crun: "crun version 1.8.1", runc: "runc version 1.3.6" };
  given(release, { runc: "runc version 1.4.0" });
  assert.deepEqual(
    findRuntimes().map(({ name, path }) => `${whose(path)} ${name}`),
    ["host runc", "release crun"],
  );
  given(release, { runc: "runc version 1.1.5", crun: "crun version 0.17" });
  assert.deepEqual(
    findRuntimes().map(({ path }) => whose(path)),
    ["release", "release"],
  );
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
