/** The arm64 release on Debian 12's arm64 kernel under QEMU. The machine has no network, and its whole system is the initramfs. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { cpSync, existsSync, globSync, mkdirSync, mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { DebianSuite, outputOf } from "../../packaging/debian-archive.ts";
import { madeOnce } from "../support/fixture-cache.ts";
import { callFrom, createGuardedService } from "../support/guarded-service.ts";
import { boxImage } from "../support/machine.ts";
import { builtPackage, root } from "../support/package.ts";
import { emulation } from "../vm/emulation.ts";

const TIMEOUT_MS = 3_600_000;
const tools =
  "dash coreutils findutils grep tar util-linux mount kmod busybox-static libstdc++6 libatomic1 libseccomp2 libcap2 libsystemd0";

/** Base tools and the kernel, unpacked without running their scripts. */
function baseSystem(): string {
  const system = join(root, ".cache/arm64");
  if (existsSync(system)) return system;
  const work = mkdtempSync(`${system}.`);
  using debian = new DebianSuite("bookworm", "arm64");
  const kernel = debian.withDependencies(["linux-image-cloud-arm64"]).filter((name) => /^linux-image-\d/.test(name));
  debian.unpack([...debian.withDependencies(tools.split(" ")), ...kernel], work);
  outputOf("depmod", ["-b", work, basename(globSync(`${work}/lib/modules/*`)[0] ?? "")]);
  renameSync(work, system);
  return system;
}

/** pivot_root does not work in the initramfs itself, only in a mount of it. */
const init = `#!/bin/sh
export PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root
mkdir -p /new /proc /sys /dev /run /tmp /root /var/lib/skein
busybox mount -o bind / /new
cd /new && busybox mount -o move . / && exec chroot . /release/programs/tini-static -- sh /boot.sh
`;

const boot = `mount -t proc proc /proc; mount -t sysfs sysfs /sys; mount -t devtmpfs dev /dev
mount -t cgroup2 cgroup /sys/fs/cgroup
mkdir -p /dev/pts /dev/shm; mount -t devpts devpts /dev/pts
for dir in /run /tmp /var/lib/skein; do mount -t tmpfs tmpfs $dir; done
echo root:x:0:0::/root:/bin/sh >/etc/passwd; echo root:x:0: >/etc/group; : >/etc/resolv.conf; busybox hostname arm
modprobe -a overlay dummy
busybox ip link set lo up; busybox ip addr add 10.161.2.1/24 dev dummy0 || { busybox ip link add dummy0 type dummy; busybox ip addr add 10.161.2.1/24 dev dummy0; }
busybox ip link set dummy0 up
cd /root && sh -e /job.sh || tail -n 40 /tmp/skeind.log
busybox poweroff -f
`;

const job = `ln -s /release/programs/docker /usr/bin/docker
export DOCKER_HOST=unix:///run/skein/docker.sock
retry() { for attempt in $(seq 100); do ! "$@" || return 0; sleep 3; done; return 1; }
echo "machine: $(uname -m)"
for program in runc crun rsync; do /release/programs/$program --version; done
for plugin in /release/programs/cli-plugins/*; do $plugin docker-cli-plugin-metadata; done
/release/bin/skeind >/tmp/skeind.log 2>&1 &
retry test -S /run/skein/docker.sock
retry docker version
${boxImage}
docker run --rm --runtime runc box:1 sh -c 'echo "runc: ran"'
docker swarm init --advertise-addr 10.161.2.1 --dispatcher-heartbeat 60s
${createGuardedService()}
retry ${callFrom("friend", 20)}
echo "friend: served"
docker exec stranger nslookup -type=a web.
${callFrom("stranger", 20)} || echo "stranger: refused"
retry busybox wget -qO- http://10.161.2.1:8080/hostname
echo "published port: served"
`;

test("the arm64 release runs an overlay service with a policy", { timeout: TIMEOUT_MS }, async (t) => {
  const dir = mkdtempSync(join(tmpdir(), "skein-arm64-"));
  t.after(() => rmSync(dir, { recursive: true, force: true }));
  const [base, tree] = [madeOnce(baseSystem), join(dir, "tree")];
  cpSync(base, tree, { recursive: true, verbatimSymlinks: true, filter: (path) => !/\/(boot|usr\/share)$/.test(path) });
  mkdirSync(join(tree, "release"));
  const tarball = builtPackage("tar", "arm64");
  outputOf("tar", ["-C", join(tree, "release"), "--strip-components=5", "--wildcards", "-xf", tarball, "*/files/*"]);
  for (const [name, text] of Object.entries({ init, "boot.sh": boot, "job.sh": job })) {
    writeFileSync(join(tree, name), text, { mode: 0o755 });
  }
  outputOf("sh", ["-c", "find . | busybox cpio -o -H newc >../initramfs"], tree);

  const qemu = [
    ...["-machine", "virt", "-cpu", "cortex-a72", ...emulation, "-m", "4096"],
    ...["-nodefaults", "-no-user-config", "-no-reboot", "-display", "none", "-serial", "stdio"],
    ...["-kernel", globSync(`${base}/boot/vmlinuz-*`)[0] ?? "", "-initrd", join(dir, "initramfs")],
    ...["-append", "console=ttyAMA0 quiet panic=-1 mitigations=off"],
  ];
  const options = { signal: t.signal, maxBuffer: 2 ** 24 };
  const { stdout } = await promisify(execFile)(
    "setpriv",
    ["--pdeathsig", "KILL", "qemu-system-aarch64", ...qemu],
    options,
  );
  const results = stdout.match(/^(machine|runc|friend|stranger|published port): \w+/gm);
  const expected = ["machine: aarch64", "runc: ran", "friend: served", "stranger: refused", "published port: served"];
  assert.deepEqual(results, expected, stdout);
});
