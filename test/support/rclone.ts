/** Debian's rclone as a legacy and as a managed volume plugin. Its remotes are directories of this machine. */
import { execFileSync } from "node:child_process";
import { copyFileSync, globSync, mkdirSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { type ProcessRef, startDetached } from "../../src/base/process/process.ts";
import { inside } from "../../src/lab/host.ts";
import { hostOf } from "../../src/lab/lab.ts";
import type { TestLab } from "./lab.ts";
import { programsDir } from "./programs.ts";
import { eventually } from "./wait.ts";

const unpacked = (pattern: string): string => globSync(join(programsDir, pattern))[0] ?? pattern;

/** Writes the directory for `docker plugin create`. The plugin sees the source of its mount `remote` at /remote. */
export function writeRclonePlugin(dir: string, overrides: object = {}): string {
  const fusermount = unpacked("fuse3/{usr/,}bin/fusermount3");
  const programs = { rclone: unpacked("rclone/usr/bin/rclone"), fusermount, fusermount3: fusermount };
  const libraries = execFileSync("ldd", [programs.rclone, fusermount], { encoding: "utf8" }).match(/\/\S+(?= \()/g);
  const files = [
    ...Object.entries(programs).map(([name, path]) => [path, `/usr/bin/${name}`] as const),
    ...(libraries ?? []).map((path) => [path, path] as const),
  ];
  for (const [from, to] of files) {
    mkdirSync(dirname(join(dir, "rootfs", to)), { recursive: true });
    copyFileSync(from, join(dir, "rootfs", to));
  }
  const config = {
    description: "rclone",
    entrypoint: ["rclone", "serve", "docker", "--base-dir=/mnt", "--cache-dir=/cache", "--config=/rclone.conf"],
    args: { name: "args", value: [], settable: ["value"] },
    env: [{ name: "RCLONE_VERBOSE", value: "0", settable: ["value"] }],
    interface: { socket: "rclone.sock", types: ["docker.volumedriver/1.0"] },
    linux: { capabilities: ["CAP_SYS_ADMIN"], devices: [{ path: "/dev/fuse" }] },
    mounts: [
      {
        name: "remote",
        source: "/nonexistent",
        destination: "/remote",
        type: "bind",
        options: ["rbind"],
        settable: ["source"],
      },
    ],
    network: { type: "host" },
    propagatedMount: "/mnt",
    ...overrides,
  };
  writeFileSync(join(dir, "config.json"), JSON.stringify(config));
  return dir;
}

/** Runs rclone on a host as the legacy plugin `name`, until the lab is taken down. */
export async function startLegacyRclone(lab: TestLab, host: string, name: string, dir: string): Promise<ProcessRef> {
  const socket = `/run/docker/plugins/${name}.sock`;
  mkdirSync(join(dir, "bin"), { recursive: true });
  for (const one of ["fusermount", "fusermount3"])
    copyFileSync(unpacked("fuse3/{usr/,}bin/fusermount3"), join(dir, "bin", one));
  const places = [`--base-dir=${dir}/mnt`, `--cache-dir=${dir}/cache`, `--config=${dir}/rclone.conf`];
  const serve = [unpacked("rclone/usr/bin/rclone"), "serve", "docker", `--socket-addr=${socket}`, ...places];
  const command = ["env", `PATH=${dir}/bin:${process.env.PATH}`, ...serve];
  const started = startDetached(inside(hostOf(lab.lab, host).state, command), join(dir, "log"));
  await eventually("rclone listens", async () => (await lab.in(host, "test", "-S", socket)).code === 0);
  return started;
}
