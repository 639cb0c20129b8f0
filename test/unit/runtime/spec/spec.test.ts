import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { capabilitiesFor, defaultCapabilities } from "../../../../src/runtime/spec/capabilities.ts";
import { parseRule } from "../../../../src/runtime/spec/devices.ts";
import { execProcess, mergeEnv, ociSpec, type RunFacts } from "../../../../src/runtime/spec/generate.ts";
import { maskedPaths } from "../../../../src/runtime/spec/masked.ts";
import { ociResources } from "../../../../src/runtime/spec/resources.ts";
import { kernelLacksX32 } from "../../../../src/runtime/x32.ts";
import { customSeccomp, defaultSeccomp } from "../../../../src/runtime/spec/seccomp.ts";
import { resolveUser } from "../../../../src/runtime/spec/user.ts";
import { processAny, readRecord, specAny } from "../../../../src/runtime/tasks/encode.ts";
import type { ContainerSpec } from "../../../../src/runtime/types.ts";

const spec = (more: Partial<ContainerSpec> = {}): ContainerSpec => ({
  id: "c1",
  imageId: "sha256:0",
  hostname: "box",
  args: ["sh"],
  env: ["A=1"],
  cwd: "",
  user: "",
  tty: false,
  openStdin: false,
  labels: {},
  mounts: [],
  ...more,
});
const around: RunFacts = {
  user: { uid: 0, gid: 0 },
  cgroupsPath: "/skein/c1",
  cgroup2: false,
  initBinary: "/usr/bin/docker-init",
};
const kinds = (s: ContainerSpec, over: Partial<RunFacts> = {}) =>
  ociSpec(s, { ...around, ...over }).linux.namespaces.map(({ type, path }) => (path ? `${type}=${path}` : type));

describe("OCI spec", () => {
  test("an exec of another user has the container's umask", () => {
    const exec = {
      execId: "e",
      args: ["sh"],
      env: [],
      cwd: "",
      user: "7",
      tty: false,
      stdin: false,
      privileged: false,
    };
    for (const umask of [0, 0o077]) {
      const { process } = ociSpec(spec({ umask }), around);
      assert.deepEqual([process.user.umask, execProcess(process, exec, { uid: 7, gid: 7 }).user.umask], [umask, umask]);
    }
  });

  test("namespaces follow the modes", () => {
    assert.deepEqual(kinds(spec()), ["mount", "uts", "pid", "ipc"]);
    assert.deepEqual(kinds(spec({ netnsPath: "/n" }), { cgroup2: true }), [
      "mount",
      "network=/n",
      "uts",
      "pid",
      "ipc",
      "cgroup",
    ]);
    assert.deepEqual(kinds(spec({ pidMode: { containerPid: 7 }, ipcMode: "host", utsMode: "host" })), [
      "mount",
      "pid=/proc/7/ns/pid",
    ]);
    const joined = spec({ ipcMode: { containerPid: 7, containerId: "x" }, utsMode: "host", pidMode: "host" });
    assert.deepEqual(kinds(joined), ["mount", "ipc=/proc/7/ns/ipc"]);
    const shm = ociSpec(joined, { ...around, shmPath: "/run/shm/x" }).mounts.find((m) => m.destination === "/dev/shm");
    assert.deepEqual([shm?.type, shm?.source], ["bind", "/run/shm/x"]);
    assert.deepEqual(kinds(spec({ cgroupnsMode: "private", privileged: true })).at(-1), "cgroup");
  });

  test("a privileged container gets a device under the other name that it asks for", () => {
    const devices = [
      { pathOnHost: "/dev/null", pathInContainer: "/dev/zigbee", permissions: "rwm" },
      { pathOnHost: "/dev/unplugged", pathInContainer: "/dev/unplugged", permissions: "rwm" },
    ];
    const { linux } = ociSpec(spec({ privileged: true, devices }), around);
    assert.partialDeepStrictEqual(linux.devices?.at(-1), { path: "/dev/zigbee", major: 1, minor: 3 });
  });

  test("privileged: everything open; else Docker's masks", () => {
    const open = ociSpec(spec({ privileged: true }), around);
    assert.deepEqual([open.linux.maskedPaths, open.linux.readonlyPaths, open.linux.seccomp], [[], [], undefined]);
    assert.deepEqual(open.linux.resources.devices, [{ allow: true, access: "rwm" }]);
    assert.ok(!open.mounts.some((mount) => mount.options.includes("ro")));
    const plain = ociSpec(spec(), around);
    const [first, ...others] = plain.linux.resources.devices ?? [];
    assert.deepEqual(first, { allow: false, access: "rwm" });
    assert.ok(others.every(({ allow }) => allow));
    assert.ok(plain.linux.maskedPaths.includes("/proc/kcore") && plain.linux.readonlyPaths.includes("/proc/sys"));
    assert.ok(plain.mounts.find((mount) => mount.destination === "/sys")?.options.includes("ro"));
  });

  test("a user's mount replaces a default one; parents come first", () => {
    const mount = (target: string) => ({ type: "bind" as const, source: "/s", target, readonly: false, options: [] });
    const { mounts } = ociSpec(spec({ mounts: [mount("/a/b/c"), mount("/a"), mount("/dev/shm")] }), around);
    const targets = mounts.map((each) => each.destination);
    assert.equal(targets.filter((target) => target === "/dev/shm").length, 1);
    assert.ok(targets.indexOf("/a") < targets.indexOf("/a/b/c"));
    assert.equal(mounts.find((each) => each.destination === "/dev/shm")?.type, "bind");
  });

  test("init is put in front, or refused where there is none", () => {
    const { process, mounts } = ociSpec(spec({ init: true }), around);
    assert.deepEqual(process.args, ["/sbin/docker-init", "--", "sh"]);
    assert.equal(mounts.at(-1)?.source, "/usr/bin/docker-init");
    assert.throws(() => ociSpec(spec({ init: true }), { ...around, initBinary: undefined }), /docker-init/);
  });

  test("only root holds capabilities; an exec follows its own user", () => {
    const user = ociSpec(spec(), { ...around, user: { uid: 5, gid: 5 } }).process;
    assert.deepEqual(user.capabilities.effective, []);
    assert.deepEqual(user.capabilities.bounding, [...defaultCapabilities]);
    const exec = {
      execId: "e",
      args: ["id"],
      env: ["A=2"],
      cwd: "",
      user: "0",
      tty: true,
      stdin: false,
      privileged: false,
    };
    const process = execProcess(user, exec, { uid: 0, gid: 0 });
    assert.deepEqual(process.capabilities.effective, [...defaultCapabilities]);
    assert.ok(process.env.includes("A=2") && process.env.includes("TERM=xterm") && !process.env.includes("A=1"));
  });

  test("environment: defaults apply only to unset variables", () => {
    assert.deepEqual(ociSpec(spec({ env: ["PATH=/x"], tty: true }), around).process.env, [
      "HOSTNAME=box",
      "TERM=xterm",
      "PATH=/x",
    ]);
    assert.deepEqual(mergeEnv(["A=1", "B=2"], ["A=3", "B"]), ["A=3"]);
  });

  test("an unlimited ulimit survives JSON in both directions", () => {
    const made = ociSpec(spec({ ulimits: [{ name: "memlock", soft: -1, hard: -1 }] }), around);
    const any = specAny(made);
    assert.match(Buffer.from(any.value).toString(), /"soft":18446744073709551615,"hard":18446744073709551615/);
    const back = readRecord({ $typeName: "google.protobuf.Any", ...any });
    assert.ok(back);
    assert.match(Buffer.from(processAny(back.process).value).toString(), /"hard":18446744073709551615/);
    assert.equal(readRecord({ $typeName: "google.protobuf.Any", ...specAny({}) }), undefined);
  });
});

test("capabilities: ALL on one side makes the other the exceptions", () => {
  const has = [...defaultCapabilities, "CAP_NET_ADMIN", "CAP_SYS_ADMIN"];
  assert.deepEqual(capabilitiesFor([], [], has), [...defaultCapabilities]);
  assert.deepEqual(capabilitiesFor(["net_admin"], ["all"], has), ["CAP_NET_ADMIN"]);
  assert.deepEqual(capabilitiesFor(["ALL"], ["CAP_SYS_ADMIN"], has), [...defaultCapabilities, "CAP_NET_ADMIN"]);
  assert.ok(!capabilitiesFor([], ["MKNOD"], has).includes("CAP_MKNOD"));
  assert.throws(() => capabilitiesFor(["NONSENSE"], [], has), /invalid capability/);
  assert.throws(() => capabilitiesFor(["SYS_TIME"], [], has), /not supported by kernel/);
});

test("seccomp: namespaces are for CAP_SYS_ADMIN, clone3 answers ENOSYS", () => {
  const plain = defaultSeccomp(defaultCapabilities, "x64");
  const allowed = new Set(plain.syscalls[0]?.names);
  for (const name of ["read", "execve", "ptrace", "chroot", "arch_prctl"]) assert.ok(allowed.has(name), name);
  for (const name of ["mount", "unshare", "clone", "clone3", "reboot", "bpf", "socket", "keyctl", "io_uring_setup"]) {
    assert.ok(!allowed.has(name), name);
  }
  assert.deepEqual(plain.syscalls.at(-1), { names: ["clone3"], action: "SCMP_ACT_ERRNO", errnoRet: 38 });
  const admin = defaultSeccomp(["CAP_SYS_ADMIN"], "x64");
  assert.ok(admin.syscalls[0]?.names.includes("mount") && admin.syscalls[0].names.includes("clone"));
  assert.ok(!admin.syscalls.some((rule) => rule.action === "SCMP_ACT_ERRNO"));
});

test("seccomp: no socket family is allowed that is unconfined, obsolete or unknown", () => {
  const { syscalls } = defaultSeccomp(defaultCapabilities, "x64");
  const allows = (call: string, family: number) =>
    syscalls.some(
      ({ names, args = [] }) =>
        names.includes(call) &&
        args.every(({ op, value }) => (op === "SCMP_CMP_LT" ? family < value : family === value)),
    );
  const families = Array.from({ length: 48 }, (_, family) => family);
  const denied = families.filter((family) => !allows("socket", family));
  assert.deepEqual(denied, [3, 4, 5, 6, 11, 12, 19, 20, 23, 25, 34, 37, 38, 40, 46, 47]);
  assert.deepEqual(
    families.filter((family) => allows("socketpair", family)),
    [1, 30],
  );
});

test("a tmpfs cannot be filled by the runtime", () => {
  const mount = { type: "tmpfs" as const, source: "", target: "/t", readonly: false, options: ["tmpcopyup"] };
  assert.throws(() => ociSpec(spec({ mounts: [mount] }), around), /invalid tmpfs option "tmpcopyup"/);
});

test("seccomp: a kernel without x32 gets the same rules for x86-64 and i386", () => {
  const full = defaultSeccomp(defaultCapabilities, "x64");
  assert.ok(full.architectures.includes("SCMP_ARCH_X32"));
  const architectures = ["SCMP_ARCH_X86_64", "SCMP_ARCH_X86"];
  assert.deepEqual(defaultSeccomp(defaultCapabilities, "x64", true), { ...full, architectures });
});

test("a daemon that runs under a seccomp filter does not probe for x32", () => {
  for (const answer of [true, false])
    assert.equal(
      kernelLacksX32("Seccomp:\t0\n", () => answer),
      answer,
    );
  assert.equal(
    kernelLacksX32("Seccomp:\t2\nSeccomp_filters:\t1\n", () => assert.fail("probed")),
    false,
  );
});

test("a user's seccomp profile: rules of other machines and capabilities fall away", () => {
  const profile = {
    defaultAction: "SCMP_ACT_ERRNO",
    archMap: [{ architecture: "SCMP_ARCH_X86_64", subArchitectures: ["SCMP_ARCH_X86"] }],
    syscalls: [
      { names: ["read"], action: "SCMP_ACT_ALLOW" },
      { names: ["mount"], action: "SCMP_ACT_ALLOW", includes: { caps: ["CAP_SYS_ADMIN"] } },
      { names: ["cacheflush"], action: "SCMP_ACT_ALLOW", includes: { arches: ["arm64"] } },
      { names: ["clone"], action: "SCMP_ACT_ALLOW", excludes: { caps: ["CAP_SYS_ADMIN"] } },
    ],
  };
  const names = (caps: string[]) =>
    (customSeccomp(JSON.stringify(profile), caps, "x64") as { syscalls: { names: string[] }[] }).syscalls.flatMap(
      (r) => r.names,
    );
  assert.deepEqual(names([]), ["read", "clone"]);
  assert.deepEqual(names(["CAP_SYS_ADMIN"]), ["read", "mount"]);
  assert.throws(() => customSeccomp("{", []), /Decoding seccomp profile failed/);
});

test("a malformed seccomp profile is rejected with the path of the field; null and unknown fields are accepted", () => {
  const parse = (fields: object) => customSeccomp(JSON.stringify({ defaultAction: "SCMP_ACT_ALLOW", ...fields }), []);
  const rule = { names: ["mkdir"], action: "SCMP_ACT_ERRNO" };
  assert.throws(() => customSeccomp("null", []), /failed: profile: .*expected object/);
  assert.throws(() => parse({ defaultAction: undefined }), /failed: defaultAction: is missing/);
  assert.throws(() => parse({ syscalls: {} }), /failed: syscalls: .*expected array/);
  assert.throws(() => parse({ syscalls: [{ ...rule, names: "mkdir" }] }), /failed: syscalls\.0\.names: /);
  assert.throws(() => parse({ syscalls: [{ ...rule, args: [{ op: "SCMP_CMP_EQ", value: -1 }] }] }), /args\.0\.value/);
  assert.deepEqual(parse({ archMap: null, syscalls: [{ ...rule, args: null, includes: {}, comment: "" }] }), {
    defaultAction: "SCMP_ACT_ALLOW",
    architectures: [],
    syscalls: [rule],
  });
});

test("users: the primary group is also supplementary (CVE-2023-25173), large IDs are refused (CVE-2024-40635)", () => {
  const files = {
    passwd: "root:x:0:0::/root:\nweb:x:33:33::/srv:\n7:x:70:71::/:\n",
    group: "a:x:5:web,x\nb:x:6:web\nweb:x:33:\n",
  };
  const short = (user: string, extra: string[] = []) => {
    const { uid, gid, additionalGids } = resolveUser(user, extra, files);
    return [uid, gid, ...(additionalGids ?? [])];
  };
  assert.deepEqual(short(""), [0, 0, 0]);
  assert.deepEqual(short("web"), [33, 33, 33, 5, 6]);
  assert.deepEqual(short("web:b"), [33, 6, 6]);
  assert.deepEqual(short("7"), [7, 0, 0]);
  assert.deepEqual(short("1234:99"), [1234, 99, 99]);
  assert.deepEqual(short("web", ["44"]), [33, 33, 33, 5, 6, 44]);
  assert.throws(() => short("nobody"), /unable to find user nobody: no matching entries in passwd file/);
  assert.throws(() => short("0:none"), /unable to find group none/);
  assert.throws(() => short("4294967296"), /must be in range/);
});

test("a number is an ID, even if the image has an account of that name (CVE-2016-3697, CVE-2026-46680)", () => {
  const names = ["0", "1000", "+1000", "01000", "-1", "4294967296", "9".repeat(400)];
  const files = {
    passwd: names.map((name) => `${name}:x:5:5::/:\n`).join(""),
    group: names.map((name) => `${name}:x:5:\n`).join(""),
  };
  for (const id of ["1000", "+1000", "01000"])
    assert.deepEqual(resolveUser(`${id}:${id}`, [id], files), {
      uid: 1000,
      gid: 1000,
      additionalGids: [1000],
      home: "/",
    });
  assert.equal(resolveUser("", [], files).uid, 0);
  for (const id of names.slice(-3))
    for (const user of [id, `1:${id}`]) assert.throws(() => resolveUser(user, [], files), /must be in range/);
});

test("resources: CPUs become quota, memory brings swap, contradictions are refused", () => {
  assert.deepEqual(ociResources({ nanoCpus: 1.5e9, pidsLimit: -1 }), {
    cpu: { period: 100_000, quota: 150_000 },
  });
  assert.deepEqual(ociResources({ memory: 100 }), { memory: { limit: 100, swap: 200 } });
  assert.deepEqual(ociResources({ memory: 100, memorySwap: -1 }), { memory: { limit: 100, swap: -1 } });
  assert.throws(() => ociResources({ memory: 100, memorySwap: 50 }), /larger than memory limit/);
  assert.throws(() => ociResources({ memorySwap: 50 }), /always set the Memory limit/);
  assert.deepEqual(ociResources({}), {});
});

test("device rules", () => {
  assert.deepEqual(parseRule("c 42:* rw"), { allow: true, type: "c", major: 42, access: "rw" });
  assert.throws(() => parseRule("x 1:1 r"), /invalid device cgroup format/);
});

test("the list of masked paths is stable, because tools compare inspect output", () => {
  const first = ["/proc/asound", "/proc/acpi", "/proc/interrupts", "/proc/kcore", "/proc/keys", "/proc/latency_stats"];
  const then = ["/proc/timer_list", "/proc/timer_stats", "/proc/sched_debug", "/proc/scsi", "/sys/firmware"];
  assert.deepEqual(maskedPaths.slice(0, 12), [...first, ...then, "/sys/devices/virtual/powercap"]);
});

test("a bind that is not recursive gets no recursive option", () => {
  const optionsOf = (...options: string[]) => {
    const mounts = [{ type: "bind" as const, source: "/srv", target: "/m", readonly: false, options }];
    return ociSpec(spec({ mounts }), around).mounts.at(-1)?.options;
  };
  assert.deepEqual(optionsOf(), ["rbind", "rprivate"]);
  assert.deepEqual(optionsOf("bind"), ["bind", "private"]);
  assert.deepEqual(optionsOf("bind", "rslave"), ["bind", "slave"]);
});

test("a container in the host's IPC namespace has /dev/mqueue, whether the host has mounted it or not", () => {
  assert.ok(ociSpec(spec({ ipcMode: "host" }), around).mounts.some(({ destination }) => destination === "/dev/mqueue"));
});
