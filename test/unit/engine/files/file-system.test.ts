/** Converts a volume's options into the arguments of a mount. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { fileSystemOf, withAddress, withoutPasswords } from "../../../../src/engine/files/file-system.ts";
import { hasNetworkFs, hasNetworkFsIn } from "../../../../src/kernel/mounts/network-fs.ts";

test("an NFS or SMB server name is resolved to an address", async () => {
  const find = async (name: string) => (name === "nas" ? "192.0.2.7" : assert.fail(`asked for ${name}`));
  for (const [type, device, o, wanted = o] of [
    ["nfs", ":/export", "addr=nas,rw", "rw,addr=192.0.2.7"],
    ["nfs4", "nas:/export", "clientaddr=192.0.2.1,addr=nas", "clientaddr=192.0.2.1,addr=192.0.2.7"],
    ["cifs", "//nas/music", "username=me,password=a,,b", "username=me,password=a,,b,addr=192.0.2.7"],
    ["cifs", "//other/music", "addr=nas", "addr=192.0.2.7"],
    ["cifs", "//other/music", "ip=192.0.2.8"],
    ["cifs", "//192.0.2.8/music", "guest"],
    ["nfs", ":/export", "addr=2001:db8::1"],
    ["none", "//srv/data", "bind"],
  ] as const) {
    const { source, options } = await withAddress(fileSystemOf({ type, device, o }), find);
    assert.deepEqual([source, options.join(",")], [device, wanted]);
  }
});

test("passwords are masked in messages", () => {
  assert.equal(withoutPasswords("password=a,,b,rw,pass=c,bypass=1"), "password=********,rw,pass=********,bypass=1");
  assert.equal(withoutPasswords("name=admin,secret=AQD="), "name=admin,secret=********");
});

test("network file systems are detected in the mount table", () => {
  const line = (at: string, type: string) => `36 25 0:31 / ${at} rw,relatime shared:14 - ${type} nfs rw\n`;
  const usual =
    line("/", "ext4") + line("/proc/sys/fs/binfmt_misc", "autofs") + line("/sys/fs/fuse/connections", "fusectl");
  assert.equal(hasNetworkFs(usual), false);
  for (const type of ["nfs", "nfs4", "cifs", "ceph", "fuse.glusterfs", "autofs"]) {
    assert.equal(hasNetworkFs(usual + line("/mnt/a\\040b", type)), true, type);
  }
  const table = usual + line("/mnt/a\\040b/far", "nfs") + line("/mnt/a/near", "ext4");
  const served = ["/mnt", "/mnt/a", "/mnt/a b", "/mnt/a b/far"].filter((dir) => hasNetworkFsIn(dir, table));
  assert.deepEqual(served, ["/mnt", "/mnt/a b", "/mnt/a b/far"]);
});
