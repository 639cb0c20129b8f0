/**
 * Debian machines with systemd. mmdebstrap builds the root file system once; each machine gets a copy, which
 * systemd-nspawn boots in its own network namespace. The machines of a `site` share a bridge and can reach nothing
 * else. The release is Debian 12 unless `--with debian=NAME` names another, such as trixie.
 *
 *   await using site = await openSite("10.63.0.0/24");
 *   const one = await site.machine("one");
 *   await one.run("systemctl is-system-running");
 *
 * Some packages are in apt's cache, so their `apt-get install` works offline.
 */
import assert from "node:assert/strict";
import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { readFileIfAny } from "../../src/base/storage/file.ts";
import { childrenOf } from "../../src/base/process/process.ts";
import { cgroupTrees } from "../../src/kernel/process/cgroup.ts";
import { TIMEOUT_SCALE } from "../../src/lab/host.ts";
import { madeOnce } from "./fixture-cache.ts";
import { flags } from "./flags.ts";
import { eventually } from "./wait.ts";

const cache = new URL("../../.cache/hosts", import.meta.url).pathname;
const defaultDebian = flags.with.debian ?? "bookworm";
/** Moves a command into the machine's cgroup, which entering its namespaces does not do. */
const ENTER = `for tree in /sys/fs/cgroup /sys/fs/cgroup/systemd; do
  [ ! -e $tree/user.slice/cgroup.procs ] || echo $$ >$tree/user.slice/cgroup.procs
done`;
const sourcesOf = (debian: string) =>
  [debian, `${debian}-updates`]
    .map((suite) => `deb http://deb.debian.org/debian ${suite} main\n`)
    .concat(`deb http://deb.debian.org/debian-security ${debian}-security main\n`)
    .join("");
const included =
  "systemd,systemd-sysv,dbus,iproute2,ca-certificates,procps,less,netbase,ifupdown,busybox-static,libatomic1";
/** The dependencies of Skein's earlier packages, and other software that hosts commonly run. */
const cached = "libnftables1 containerd runc crun tini systemd-resolved firewalld docker.io needrestart rpm";

export interface Outcome {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
}

function host(command: string, ...args: string[]): string {
  const { status, stdout, stderr, error } = spawnSync(command, args, { encoding: "utf8", maxBuffer: 2 ** 26 });
  if (error) throw error;
  if (status !== 0) throw new Error(`${command} ${args.join(" ")}: ${stderr || stdout}`);
  return stdout;
}

/**
 * Returns the directory `name` with a minimal Debian, in which `included` are installed, and `cached` can be installed offline. It is
 * rebuilt when these lists change.
 */
export function debianTree(name: string, debian: string, included: string, cached: string): string {
  const base = join(cache, name);
  const recipe = `${sourcesOf(debian)}${included}\n${cached}\n`;
  if (readFileIfAny(`${base}.recipe`) === recipe) return base;
  mkdirSync(cache, { recursive: true });
  const fresh = `${base}.new`;
  for (const old of [base, fresh]) rmSync(old, { recursive: true, force: true });
  const list = join(cache, "sources.list");
  writeFileSync(list, sourcesOf(debian));
  host(
    "mmdebstrap",
    "--quiet",
    "--variant=minbase",
    "--skip=cleanup/apt",
    `--include=${included}`,
    debian,
    fresh,
    list,
  );
  host("cp", "-L", "/etc/resolv.conf", join(fresh, "etc/resolv.conf"));
  // As in minimal cloud images.
  writeFileSync(join(fresh, "etc/apt/apt.conf.d/minimal"), 'APT::Install-Recommends "false";\n');
  host("chroot", fresh, "apt-get", "install", "-y", "-q", "--download-only", ...cached.split(" "));
  rmSync(join(fresh, "etc/resolv.conf"));
  renameSync(fresh, base);
  writeFileSync(`${base}.recipe`, recipe);
  return base;
}

/** The prefix of the resources that a test process creates on this machine. */
const prefix = "skein-site-";

/** Removes the resources of a killed test, whose machines died with it. */
function removeStale(): void {
  const isGone = (name: string) => !existsSync(`/proc/${name.slice(prefix.length).split("-")[0]}`);
  const named = (dir: string) => (existsSync(dir) ? readdirSync(dir) : []).filter((name) => name.startsWith(prefix));
  for (const tree of trees()) for (const name of named(tree).filter(isGone)) removeCgroup(join(tree, name));
  for (const name of named("/run/netns").filter(isGone)) host("ip", "netns", "delete", name);
  for (const name of named(cache).filter(isGone)) rmSync(join(cache, name), { recursive: true, force: true });
}

/**
 * Lists this machine's cgroup hierarchies (only one without cgroup v1). The one that can kill processes comes first.
 */
const trees = () => {
  const isUnified = (tree: string) => Number(existsSync(join(tree, "cgroup.controllers")));
  return cgroupTrees().roots.toSorted((a, b) => isUnified(b) - isUnified(a));
};

/** Removes a cgroup and kills its processes, because a machine outlives its systemd-nspawn. */
function removeCgroup(path: string): void {
  if (existsSync(join(path, "cgroup.kill"))) {
    writeFileSync(join(path, "cgroup.kill"), "1");
    const isPopulated = () => readFileSync(join(path, "cgroup.events"), "utf8").includes("populated 1");
    for (let tries = 0; tries < 100 && isPopulated(); tries++) spawnSync("sleep", ["0.1"]);
  }
  spawnSync("find", [path, "-depth", "-type", "d", "-exec", "rmdir", "{}", "+"], { stdio: "ignore" });
}

/** Performs the part of `openSite` that needs a network. */
export const prepareMachines = (debian = defaultDebian): string =>
  madeOnce(() => debianTree(debian, debian, included, cached));

/** The file system of a rented server, which has sshd, sudo and a firewall that is turned off. */
export const serverTree = (): string =>
  madeOnce(() =>
    debianTree(`${defaultDebian}-server`, defaultDebian, `${included},openssh-server,sudo,git,curl,ufw`, "apt"),
  );

export interface Site extends AsyncDisposable {
  /** The machines' gateway and DNS server, on the bridge in its own network namespace. */
  readonly gateway: { readonly address: string; readonly netns: string };
  /**
   * Boots a machine with the next address. With cgroup v2 it has only the controllers that this machine has not bound
   * to v1. Debian 13 no longer boots with v1.
   */
  machine(name: string, cgroups?: 1 | 2, debian?: string, base?: string): Promise<Machine>;
  /** Connects this machine's own network namespace to the bridge, for the test's servers and clients. Returns its address. */
  connect(): string;
}

/** `trees` is the directory for the machines' files. Engines inside need it not to be on overlayfs. */
export async function openSite(subnet: string, { trees: dir = cache } = {}): Promise<Site> {
  removeStale();
  prepareMachines();
  const id = `${prefix}${process.pid}`;
  const net = subnet.replace(/\.0\/24$/, "");
  const machines: Machine[] = [];
  host("ip", "netns", "add", id);
  const gateway = { address: `${net}.1`, netns: `/run/netns/${id}` };
  host("ip", "-n", id, "link", "add", "switch", "up", "type", "bridge");
  host("ip", "-n", id, "addr", "add", `${gateway.address}/24`, "dev", "switch");
  return {
    gateway,
    connect() {
      const link = `site${process.pid}`;
      host("ip", "link", "add", link, "up", "type", "veth", "peer", "name", "outside", "netns", id);
      host("ip", "-n", id, "link", "set", "outside", "master", "switch", "up");
      host("ip", "addr", "add", `${net}.254/24`, "dev", link);
      return `${net}.254`;
    },
    async machine(name, cgroups = 2, debian = defaultDebian, base = prepareMachines(debian)) {
      const made = new Machine(`${id}-${name}`, name, `${net}.${11 + machines.length}`, id, cgroups, dir);
      machines.push(made);
      host("cp", "-a", "--reflink=auto", base, made.root);
      writeFileSync(join(made.root, "etc/hostname"), `${name}\n`);
      writeFileSync(join(made.root, "etc/resolv.conf"), `nameserver ${gateway.address}\n`);
      // These machines never lose power, so dpkg need not fsync each file.
      writeFileSync(join(made.root, "etc/dpkg/dpkg.cfg.d/unsafe-io"), "force-unsafe-io\n");
      await made.boot();
      return made;
    },
    async [Symbol.asyncDispose]() {
      for (const each of machines) await each.remove();
      host("ip", "netns", "delete", id);
    },
  };
}

/** A script that builds the busybox image box:1, whose stop signal is SIGINT. */
export const boxImage = `set -e
mkdir -p image/bin
cp /bin/busybox image/bin/
for name in sh cat sleep httpd wget ping nslookup; do ln -sf busybox image/bin/$name; done
tar -C image -c . | docker import --change 'STOPSIGNAL SIGINT' - box:1`;

/** With `--keep-unit`, systemd-nspawn leaves a reboot to its caller. */
const REBOOT_STATUS = 133;

export class Machine {
  readonly name: string;
  readonly address: string;
  /** Its file system, as this machine sees it. */
  readonly root: string;
  returnsFromReboot = true;
  readonly #id: string;
  readonly #site: string;
  readonly #cgroups: 1 | 2;
  #nspawn: ChildProcess | undefined;
  #ended: Promise<unknown> = Promise.resolve();

  constructor(id: string, name: string, address: string, site: string, cgroups: 1 | 2, dir: string) {
    this.#cgroups = cgroups;
    this.#id = id;
    this.#site = site;
    this.name = name;
    this.address = address;
    this.root = join(dir, id);
  }

  /** With "starting", it returns while units are still starting. */
  async boot(until: "starting" | "finished" = "finished"): Promise<void> {
    const state = until === "starting" ? /^(starting|running|degraded)$/m : /^(running|degraded)$/m;
    const id = this.#id;
    // Use a fresh network namespace, as after a real boot.
    host("ip", "netns", "add", id);
    const port = `p${this.address.split(".").at(-1)}`;
    // The kernel may still be tearing down the devices of a machine that was killed.
    spawnSync("ip", ["-n", this.#site, "link", "delete", port], { stdio: "ignore" });
    host("ip", "-n", this.#site, "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", id);
    host("ip", "-n", this.#site, "link", "set", port, "master", "switch", "up");
    host("ip", "-n", id, "addr", "add", `${this.address}/24`, "dev", "eth0");
    for (const link of ["lo", "eth0"]) host("ip", "-n", id, "link", "set", link, "up");
    host("ip", "-n", id, "route", "add", "default", "via", this.address.replace(/\d+$/, "1"));
    const options = [
      ...["--quiet", "--boot", "--keep-unit", "--register=no", "--kill-signal=SIGRTMIN+4", "--console=pipe"],
      ...[`--directory=${this.root}`, `--machine=${this.name}`, `--network-namespace-path=/run/netns/${id}`],
      ...[
        "--capability=all",
        "--system-call-filter=bpf keyctl add_key request_key perf_event_open",
        "--resolv-conf=off",
      ],
    ];
    // Use a dedicated cgroup in each hierarchy; systemd-nspawn starts its processes below it.
    const enter = trees().map((tree) => `mkdir -p ${tree}/${id} && echo $$ >${tree}/${id}/cgroup.procs || :`);
    const script = `${enter.join("\n")}\nexec setpriv --pdeathsig KILL systemd-nspawn "$@"`;
    this.#nspawn = spawn("sh", ["-c", script, "sh", ...options], {
      stdio: ["ignore", "pipe", "pipe"],
      env: {
        ...process.env,
        SYSTEMD_NSPAWN_UNIFIED_HIERARCHY: this.#cgroups === 2 ? "1" : "0",
        SYSTEMD_NSPAWN_API_VFS_WRITABLE: "network",
      },
    });
    let said = "";
    const hear = (data: Buffer) => {
      said = `${said}${data}`.slice(-4000);
    };
    this.#nspawn.stdout?.on("data", hear);
    this.#nspawn.stderr?.on("data", hear);
    this.#ended = new Promise((resolve) => this.#nspawn?.once("exit", resolve));
    this.#nspawn.once("exit", (code) => {
      if (code !== REBOOT_STATUS) return;
      this.#clear();
      if (this.returnsFromReboot) void this.boot();
    });
    await eventually(`${this.name} has booted`, async () => {
      if (this.#nspawn?.exitCode !== null) throw new Error(`${this.name} does not boot:\n${said}`);
      assert.match((await this.attempt("systemctl is-system-running")).stdout, state, said);
      return true;
    });
    // systemd-nspawn mounts cgroup v1 controllers read-only. The machine sees only its own subtree of them.
    if (this.#cgroups === 1) await this.run("for tree in /sys/fs/cgroup/*; do mount -o remount,bind,rw $tree; done");
  }

  /** Runs a shell command on the machine as root. */
  attempt(command: string, options: { env?: Record<string, string>; timeout?: number } = {}): Promise<Outcome> {
    const [leader] = childrenOf(this.#nspawn?.pid ?? 0);
    if (!leader) return Promise.resolve({ code: -1, stdout: "", stderr: `${this.name} is down` });
    const env = {
      PATH: "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
      HOME: "/root",
      LANG: "C.UTF-8",
      ...options.env,
    };
    const args = ["--target", String(leader), "--all", "--wdns=/root", "sh", "-c", `${ENTER}\n${command}`];
    return new Promise((resolve) => {
      const child = spawn("nsenter", args, {
        env,
        stdio: ["ignore", "pipe", "pipe"],
        timeout: options.timeout ?? 300_000 * TIMEOUT_SCALE,
      });
      let stdout = "";
      let stderr = "";
      child.stdout.setEncoding("utf8").on("data", (text: string) => (stdout += text));
      child.stderr.setEncoding("utf8").on("data", (text: string) => (stderr += text));
      child.on("error", (error) => resolve({ code: -1, stdout, stderr: error.message }));
      child.on("close", (code) => resolve({ code: code ?? -1, stdout, stderr }));
    });
  }

  /** Like `attempt`, but throws on failure and returns the output. */
  async run(command: string, options: { env?: Record<string, string>; timeout?: number } = {}): Promise<string> {
    const { code, stdout, stderr } = await this.attempt(command, options);
    if (code !== 0) throw new Error(`${this.name}: ${command}: exit code ${code}\n${stdout}${stderr}`);
    return stdout.trimEnd();
  }

  /** Copies a file to the machine. */
  copy(from: string, to: string): void {
    host("cp", from, join(this.root, to));
  }

  /** Adds packages to apt's cache, using this machine's network. */
  download(...packages: string[]): void {
    const script = 'mount --bind /etc/resolv.conf "$0/etc/resolv.conf" && chroot "$0" apt-get install -yq -d "$@"';
    host("unshare", "--mount", "sh", "-c", script, this.root, ...packages);
  }

  read(path: string): string {
    return readFileSync(join(this.root, path), "utf8");
  }

  async powerOff(): Promise<void> {
    await this.attempt("systemctl poweroff");
    await this.#ended;
    this.#clear();
  }

  /** The journal's lines about units that did not stop by themselves. The machine must be powered off. */
  stopTimeouts(): string[] {
    const journal = host("journalctl", "--directory", join(this.root, "var/log/journal"), "--output=cat", "_PID=1");
    assert.match(journal, /Stopped skeind/);
    return journal.split("\n").filter((line) => /(Stopping|State '.*') timed out/.test(line));
  }

  /** Simulates a power failure. */
  async cut(): Promise<void> {
    if (this.#nspawn?.exitCode === null && this.#nspawn.signalCode === null) {
      this.#nspawn.kill("SIGKILL");
      await this.#ended;
    }
    this.#clear();
  }

  async remove(): Promise<void> {
    await this.cut();
    rmSync(this.root, { recursive: true, force: true });
  }

  #clear(): void {
    for (const tree of trees()) if (existsSync(join(tree, this.#id))) removeCgroup(join(tree, this.#id));
    if (existsSync(`/run/netns/${this.#id}`)) host("ip", "netns", "delete", this.#id);
  }
}
