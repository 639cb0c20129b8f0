import assert from "node:assert/strict";
import { test } from "node:test";
import { moduleSource, osRelease, packageSource } from "../../../src/base/distribution.ts";

const host = (ids: string, kernel = "6.1", isContainer = false) => ({ ids: ids.split(" "), kernel, isContainer });

test("os-release values may be quoted, and a field is not confused with a longer one", () => {
  const text = "VERSION_ID=\"9.4\"\nID_LIKE='rhel centos fedora'\nID=rocky\n";
  assert.deepEqual(
    ["ID", "ID_LIKE", "VERSION_ID", "NAME"].map((field) => osRelease(field, text)),
    ["rocky", "rhel centos fedora", "9.4", ""],
  );
});

test("a package is named as the distribution, or the first one that it resembles, names it", () => {
  for (const [ids, name, source] of [
    ["raspbian debian", "procps", "with `apt-get install procps`"],
    ["rocky rhel centos fedora", "procps", "with `dnf install procps-ng`"],
    ["rocky rhel centos fedora", "etcd-server", "with Skein's package, which includes it"],
    ["fedora", "etcd-server", "with `dnf install etcd`"],
    ["amzn fedora", "libnftables1", "with `dnf install nftables`"],
    ["constructor", "runc", "with the system's package manager"],
  ] as const) {
    assert.equal(packageSource(host(ids), name), source);
  }
});

test("modules come from the owner of the kernel", () => {
  assert.equal(moduleSource(host("ubuntu debian", "6.8.0-aws")), "run `apt-get install linux-modules-extra-6.8.0-aws`");
  assert.equal(moduleSource(host("almalinux rhel", "5.14.0")), "run `dnf install kernel-modules-extra-5.14.0`");
  assert.match(moduleSource(host("ubuntu debian", "6.6.87.2-microsoft-standard-WSL2")), /wsl --update/);
  assert.match(moduleSource(host("ubuntu debian", "6.8.12-pve", true)), /the container's host/);
  assert.match(moduleSource(host("debian")), /boot a kernel that has it/);
});
