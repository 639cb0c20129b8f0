/**
 * `unpack-programs.ts PACKAGE…` unpacks each Debian package, with the dependencies that this machine lacks, into
 * `.cache/programs/PACKAGE`, and puts its programs into `.cache/programs/bin`. Nothing is installed.
 */
import { execFileSync, spawnSync } from "node:child_process";
import { existsSync, globSync, mkdirSync, renameSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { join, relative } from "node:path";
import { findProgram } from "../../src/base/process/programs.ts";
import { madeOnce } from "./fixture-cache.ts";
import { programsBin, programsDir } from "./programs.ts";

interface Package {
  readonly programs: readonly string[];
  /** The tests expect Debian's version, so a program that the machine has is no substitute. */
  readonly exact?: boolean;
  /** Its dependencies are not unpacked, because `bin/setup` provides them or tests do not use them. */
  readonly standalone?: boolean;
  /** A package to which later releases have moved some of the programs. */
  readonly splitOff?: string;
  /** The shell command that runs the program, if its path is not enough. */
  readonly command?: string;
}

const packages: Record<string, Package> = {
  "docker.io": { programs: ["dockerd", "docker-proxy", "docker-init"], exact: true, standalone: true },
  "docker-cli": { programs: [], exact: true, standalone: true },
  "docker-compose": { programs: ["docker-compose"], exact: true },
  // Debian's Python with the Docker SDK on its path.
  "python3-docker": { programs: ["python3-docker"], command: "/usr/bin/python3" },
  "docker-registry": { programs: ["docker-registry"], standalone: true },
  prometheus: { programs: ["prometheus", "promtool"], standalone: true, splitOff: "promtool" },
  "golang-cfssl": { programs: ["cfssl"] },
  // An installed rsyslogd may be confined by AppArmor to the system's configuration.
  rsyslog: {
    programs: ["rsyslogd"],
    exact: true,
    command: '"$root/usr/sbin/rsyslogd" -M "$root"/usr/lib/*-linux-gnu/rsyslog/',
  },
  // Tests copy it with its libraries, so busybox-static is no substitute.
  busybox: { programs: ["busybox"], exact: true, standalone: true },
  shellcheck: { programs: ["shellcheck"] },
  bindfs: { programs: ["bindfs"] },
  rclone: { programs: ["rclone"], exact: true, standalone: true },
  fuse3: { programs: ["fusermount3"], exact: true, standalone: true },
  zstd: { programs: ["zstd"] },
  "iputils-ping": { programs: ["ping"] },
  "bind9-dnsutils": { programs: ["dig", "nslookup"] },
  // By default it switches to a user that only the installation creates.
  tcpdump: { programs: ["tcpdump"], command: '"$root/usr/bin/tcpdump" -Z root' },
  conntrack: { programs: ["conntrack"] },
  serf: { programs: ["serf"] },
  "openssh-server": { programs: ["sshd"], exact: true },
  "nfs-kernel-server": { programs: ["exportfs", "rpc.mountd", "rpc.nfsd"], exact: true },
  socat: { programs: ["socat"] },
};

const apt = (cwd: string, ...args: string[]): string =>
  execFileSync("apt-get", ["-qq", "-o", "APT::Sandbox::User=root", ...args], { cwd, encoding: "utf8" });

const isAvailable = (name: string): boolean => spawnSync("apt-get", ["download", "--print-uris", name]).status === 0;

function unpack(name: string, { standalone, splitOff }: Package): void {
  const work = join(programsDir, "partial");
  rmSync(work, { recursive: true, force: true });
  mkdirSync(work);
  const plan = standalone ? "" : apt(work, "--simulate", "install", "--no-install-recommends", name);
  apt(work, "download", ...new Set([name, ...(plan.match(/(?<=^Inst )\S+/gm) ?? [])]));
  if (splitOff && isAvailable(splitOff)) apt(work, "download", splitOff);
  for (const deb of globSync("*.deb", { cwd: work })) execFileSync("dpkg-deb", ["-x", deb, "root"], { cwd: work });
  renameSync(join(work, "root"), join(programsDir, name));
  rmSync(work, { recursive: true });
}

/** Creates a link to the program, or a script if it needs unpacked libraries. Both survive a move of the checkout. */
function expose(name: string, program: string, { command }: Package): void {
  const root = join(programsDir, name);
  const find = (pattern: string) => globSync(pattern, { cwd: root });
  const environment = Object.entries({
    LD_LIBRARY_PATH: find("{usr/,}lib/*-linux-gnu"),
    PYTHONPATH: find("usr/lib/python3/dist-packages"),
  }).flatMap(([variable, dirs]) => (dirs.length > 0 ? `export ${variable}="$root/${dirs.join(":$root/")}"` : []));
  const [path] = find(`{usr/bin,usr/sbin,bin,usr/libexec/docker}/${program}`);
  const partial = join(programsBin, ".partial");
  rmSync(partial, { force: true });
  // The package's docker-init is a link to the installed tini.
  if (program === "docker-init") symlinkSync("/usr/bin/tini-static", partial);
  else if (!path && !command) throw new Error(`the package ${name} has no program ${program}`);
  else if (path && !command && environment.length === 0) symlinkSync(relative(programsBin, join(root, path)), partial);
  else {
    const lines = [
      "#!/bin/sh",
      `root=\${0%/*}/../${name}`,
      ...environment,
      `exec ${command ?? `"$root/${path}"`} "$@"`,
    ];
    writeFileSync(partial, `${lines.join("\n")}\n`, { mode: 0o755 });
  }
  renameSync(partial, join(programsBin, program));
}

const isUnpacked = (name: string): boolean => existsSync(join(programsDir, name));

madeOnce(() => {
  const missing = [...new Set(process.argv.slice(2))].flatMap((name) => {
    const spec = packages[name];
    if (!spec) throw new Error(`unknown package ${name}`);
    const isFound = spec.programs.every((program) => findProgram(program, spec.exact ? programsBin : undefined));
    return isFound && (!spec.exact || isUnpacked(name)) ? [] : { name, spec };
  });
  if (missing.length === 0) return;
  console.error(`setup: unpacking into .cache/programs: ${missing.map(({ name }) => name).join(" ")}`);
  mkdirSync(programsBin, { recursive: true });
  apt(programsDir, "update");
  for (const { name, spec } of missing) {
    if (!isUnpacked(name)) unpack(name, spec);
    for (const program of spec.programs) expose(name, program, spec);
  }
});
